package storage

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const directFlag = syscall.O_DIRECT

// errBadStructure is how ext4 and XFS report damage to their own records.
const errBadStructure = syscall.EUCLEAN

// hasInode reports whether a path certainly leads to a file. Unlike stat it does not ask for times.
// Once those were read, Linux 6.13 and later stamp the next write anew, which slows its sync.
func hasInode(path string, file os.FileInfo) bool {
	var now unix.Statx_t
	before, ok := file.Sys().(*syscall.Stat_t)
	if !ok || unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO, &now) != nil {
		return false
	}
	return now.Ino == before.Ino && unix.Mkdev(now.Dev_major, now.Dev_minor) == uint64(before.Dev)
}
