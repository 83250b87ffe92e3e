package keeper

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// A keeper opens a dozen small files for each program. Package os would offer each to Go's poller,
// which takes five more system calls.

// openRaw is os.OpenFile for a file that needs no deadline.
func openRaw(path string, flags int, mode uint32) (*os.File, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_CLOEXEC, mode)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if err != unix.EINTR {
			return nil, &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

// Pipe returns a pipe for the output of a program. Go's poller does not watch it, since that would
// wake a second thread for each write.
func Pipe() (read, write *os.File, err error) {
	var fds [2]int
	if err := pipe(fds[:]); err != nil {
		return nil, nil, os.NewSyscallError("pipe2", err)
	}
	return os.NewFile(uintptr(fds[0]), "|0"), os.NewFile(uintptr(fds[1]), "|1"), nil
}
