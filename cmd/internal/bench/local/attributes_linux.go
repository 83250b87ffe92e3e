package local

import "syscall"

// Attributes give a child a process group of its own, so that an interrupt in the terminal reaches
// only this program. When this program is killed and cannot clean up, the kernel kills the child.
func Attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
