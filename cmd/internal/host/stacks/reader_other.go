//go:build !linux

package stacks

import "syscall"

func allowTracing(*syscall.SysProcAttr) {}
