package keeper

import (
	"time"

	"golang.org/x/sys/unix"
)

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
