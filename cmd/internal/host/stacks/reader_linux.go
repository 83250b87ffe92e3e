package stacks

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// allowTracing adds CAP_SYS_PTRACE if Yama forbids users to read their own processes without it.
func allowTracing(attr *syscall.SysProcAttr) {
	if ptraceScope() > 0 {
		attr.AmbientCaps = []uintptr{unix.CAP_SYS_PTRACE}
	}
}
