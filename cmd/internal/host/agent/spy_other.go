//go:build !linux

package agent

import "syscall"

func allowTracing(*syscall.SysProcAttr) {}
