package keeper

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Supported returns an error on systems that cannot run ranks.
func Supported() error { return nil }

// Flags that keep new files from programs.
const (
	socketCloseOnExec  = unix.SOCK_CLOEXEC
	receiveCloseOnExec = unix.MSG_CMSG_CLOEXEC
)

// Uptime returns the time since the machine was started, suspends included. All processes share
// this clock.
func Uptime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) // each kernel that Go supports has this clock
	return time.Duration(t.Nano())
}

func pipe(fds []int) error { return unix.Pipe2(fds, unix.O_CLOEXEC) }

func memoryFile(name string) (fd int, err error) { return unix.MemfdCreate(name, unix.MFD_CLOEXEC) }

func becomeReaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

func isMainThread() bool { return unix.Gettid() == unix.Getpid() }

func newEventFD() (int, error) { return unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK) }

// cloneInto lets a process start in the group of cgroup 2 with this descriptor; -1 = in none.
func cloneInto(attributes *syscall.SysProcAttr, group int) {
	attributes.UseCgroupFD, attributes.CgroupFD = group >= 0, group
}

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }
