//go:build !linux

package daemon

func RelaxTimers() (restore func()) { return func() {} }
