//go:build !linux

package hostagent

import "syscall"

func allowTracing(*syscall.SysProcAttr) {}
