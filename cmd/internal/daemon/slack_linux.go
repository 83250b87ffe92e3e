package daemon

import (
	"syscall"
	"time"
)

// serverSlack is how late the kernel may wake the threads of a server. Go's monitor thread polls
// every 20 µs whenever a server is awake, which took a tenth of the processor time in "bench
// hosts".
const serverSlack = 300 * time.Microsecond

// RelaxTimers sets the timer slack of all threads. It has no effect in a binary with cgo.
func RelaxTimers() {
	_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(serverSlack), 0)
}
