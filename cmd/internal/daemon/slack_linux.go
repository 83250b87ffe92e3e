package daemon

import (
	"syscall"
	"time"
)

// daemonSlack is how late the kernel may wake the threads of a server or an agent. Go's monitor
// thread polls every 20 µs whenever they are awake, which took a tenth of the processor time in
// "bench hosts".
const daemonSlack = 300 * time.Microsecond

// RelaxTimers sets the timer slack of all threads. It has no effect in a binary with cgo.
// restore gives the calling thread its earlier slack, for an exec.
func RelaxTimers() (restore func()) {
	earlier, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
	_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(daemonSlack), 0)
	return func() { _, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, earlier, 0) }
}
