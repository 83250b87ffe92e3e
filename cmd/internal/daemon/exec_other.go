//go:build !linux

package daemon

import "syscall"

func resetSignals(...syscall.Signal) (restore func()) { return func() {} }
