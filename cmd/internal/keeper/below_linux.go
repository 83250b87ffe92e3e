package keeper

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// openNameOnly opens a file without reading it, and a link without following it.
const openNameOnly = unix.O_PATH

// OpenBelow opens an entry of a directory that a user can change. It follows no link and enters no
// mount: a user can mount a file system that never answers on any file of their own.
func OpenBelow(dir int, name string, flags int) (int, error) {
	flags |= unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat2(dir, name, &unix.OpenHow{Flags: uint64(flags), Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS})
	if err != unix.ENOSYS && err != unix.EPERM { // before Linux 5.6, and from a seccomp filter
		return fd, err
	}
	const cached = unix.AT_STATX_DONT_SYNC | unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH
	var outer, inner unix.Statx_t
	err = cmp.Or(unix.Statx(dir, "", cached, 0, &outer), unix.Statx(dir, name, cached, 0, &inner))
	if err == nil && (outer.Dev_major != inner.Dev_major || outer.Dev_minor != inner.Dev_minor) {
		return -1, unix.EXDEV
	}
	return unix.Openat(dir, name, flags, 0)
}
