package puller

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// hideProcess keeps the user's other processes from reading this process's memory and descriptors.
func hideProcess() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }

func setGids(gid, saved int) error { return syscall.Setresgid(gid, gid, saved) }

// flush writes the dirty pages of a file to the disk, without a commit of the journal.
func flush(fd int) {
	_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
}
