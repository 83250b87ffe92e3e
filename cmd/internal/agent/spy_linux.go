package agent

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// allowTracing adds CAP_SYS_PTRACE if Yama forbids users to read their own processes without it.
func allowTracing(attr *syscall.SysProcAttr) {
	if scope, _ := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope"); len(scope) > 0 && scope[0] != '0' {
		attr.AmbientCaps = []uintptr{unix.CAP_SYS_PTRACE}
	}
}
