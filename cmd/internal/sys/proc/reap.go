package proc

import (
	"errors"

	"golang.org/x/sys/unix"
)

// Reap calls ended for each child that has ended, orphans included, and reports whether others are
// left. It does not block. No other code of the process may wait for a child.
//
// A child can end before its parent has stored its id. So a caller holds one lock both around Reap,
// and from the start of a child until it has stored the id.
func Reap(ended func(pid int, status unix.WaitStatus)) (left bool) {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG, nil)
		if pid <= 0 {
			return !errors.Is(err, unix.ECHILD)
		}
		ended(pid, status)
	}
}
