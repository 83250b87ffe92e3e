package keeper

import (
	"syscall"

	"golang.org/x/sys/unix"
)

func isMainThread() bool { return unix.Gettid() == unix.Getpid() }

func newEventFD() (int, error) { return unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK) }

// cloneInto makes a process start in the cgroup 2 group with this descriptor. -1 clears the
// setting.
func cloneInto(attributes *syscall.SysProcAttr, group int) {
	attributes.UseCgroupFD, attributes.CgroupFD = group >= 0, group
}

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }
