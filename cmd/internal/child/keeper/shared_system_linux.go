package keeper

import (
	"time"

	"golang.org/x/sys/unix"
)

// Flags that keep programs from inheriting new descriptors.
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

// disableHugePages keeps the kernel from giving this process and its children memory in pages of
// 2 MiB. A keeper needs less than one.
func disableHugePages() { _ = unix.Prctl(unix.PR_SET_THP_DISABLE, 1, 0, 0, 0) }

// allowHugePages restores the kernel's default, so that a program inherits that.
func allowHugePages() { _ = unix.Prctl(unix.PR_SET_THP_DISABLE, 0, 0, 0, 0) }

// keeperSlack is how late the kernel may wake the threads of a keeper. Go's monitor thread polls
// every 20 µs during system calls, which took 9 % of the restart of 1,000 ranks in "make heal".
const keeperSlack = time.Millisecond

// timerSlack returns how late the kernel may wake this thread.
func timerSlack() time.Duration {
	ns, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	return time.Duration(ns)
}

// setTimerSlack sets the slack of this thread, and of the threads and processes that it starts.
func setTimerSlack(d time.Duration) { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(d), 0, 0, 0) }
