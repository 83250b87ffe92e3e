package keeper

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

var (
	errNotRegular  = errors.New("it is no regular file")
	errForeignLink = errors.New("it is a link to a file of another user")
)

// OpenWritten opens a regular file that a program has written for Muster, and returns its size. The
// program may have put anything at path, so it never waits for a FIFO. If the program has another
// user, a link must lead to a file of that user: the caller is root, and publishes what it reads.
func OpenWritten(path string, user *syscall.Credential) (file *os.File, size int64, err error) {
	const flags = unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY | unix.O_CLOEXEC
	check := func(fd int, isLink bool) error {
		var stat unix.Stat_t
		switch err := unix.Fstat(fd, &stat); {
		case err != nil:
			return err
		case user != nil && stat.Uid != user.Uid && (isLink || stat.Nlink != 1):
			return errForeignLink
		case stat.Mode&unix.S_IFMT != unix.S_IFREG:
			return errNotRegular
		}
		size = stat.Size
		return nil
	}
	fd, err := unix.Open(path, flags|unix.O_NOFOLLOW, 0)
	if errors.Is(err, unix.ELOOP) {
		// A path that the user cannot follow counts as missing, whether or not it exists.
		refused := asUser(user, func() { fd, err = openTarget(path, flags, func(fd int) error { return check(fd, true) }) })
		if refused != nil {
			return nil, 0, refused
		}
		if user != nil && errors.Is(err, unix.EACCES) {
			err = unix.ENOENT
		}
	}
	if err != nil {
		return nil, 0, err
	}
	if err := check(fd, false); err != nil {
		_ = unix.Close(fd)
		return nil, 0, err
	}
	return os.NewFile(uintptr(fd), path), size, nil
}
