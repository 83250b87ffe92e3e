//go:build !linux

package local

import "syscall"

// Attributes give a child a process group of its own. Only Linux can also kill it with its parent.
func Attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
