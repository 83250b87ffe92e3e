package keeper

import (
	"strconv"

	"golang.org/x/sys/unix"
)

// openTarget opens the target of a symbolic link if check accepts it. It does not open the target
// before that, since opening a device can have effects.
func openTarget(link string, flags int, check func(fd int) error) (fd int, err error) {
	target, err := unix.Open(link, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(target)
	if err := check(target); err != nil {
		return 0, err
	}
	return unix.Open("/proc/self/fd/"+strconv.Itoa(target), flags, 0)
}
