package daemon

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// sigaction has room for the kernel's struct of that name. All zeros mean the default action.
type sigaction [4]uint64

// resetSignals lets the kernel take the default action for some signals. signal.Reset would leave
// Go's handler in place, whose thread an exec can end before it has acted.
func resetSignals(signals ...syscall.Signal) (restore func()) {
	before := make([]sigaction, len(signals))
	for i, s := range signals {
		before[i] = swapAction(s, sigaction{})
	}
	return func() {
		for i, s := range signals {
			swapAction(s, before[i])
		}
	}
}

func swapAction(s syscall.Signal, action sigaction) (before sigaction) {
	const maskBytes = 8
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s), // fails only for invalid arguments
		uintptr(unsafe.Pointer(&action)), uintptr(unsafe.Pointer(&before)), maskBytes, 0, 0)
	return before
}
