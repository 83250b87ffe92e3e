package pmi

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Socket returns a socket for a Dialog, and its other end for the program.
func Socket() (own, theirs *os.File, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket for PMI: %w", err)
	}
	_ = unix.SetNonblock(pair[0], true) // for deadlines
	return os.NewFile(uintptr(pair[0]), "pmi"), os.NewFile(uintptr(pair[1]), "pmi"), nil
}
