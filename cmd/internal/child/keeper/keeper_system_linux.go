package keeper

import (
	"syscall"

	"golang.org/x/sys/unix"
)

func isMainThread() bool { return unix.Gettid() == unix.Getpid() }

func newEventFD() (int, error) { return unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK) }

// cloneInto lets a process start in the group of cgroup 2 with this descriptor; -1 = in none.
func cloneInto(attributes *syscall.SysProcAttr, group int) {
	attributes.UseCgroupFD, attributes.CgroupFD = group >= 0, group
}

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }
