//go:build !linux

package daemon

func RelaxTimers() {}
