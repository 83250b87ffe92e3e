package storage

import (
	"cmp"
	"syscall"
)

// blockBytes returns the unit in which a file system counts its blocks. On Linux, Bsize is only the
// best size of a transfer, and is far larger with virtiofs and some others.
func blockBytes(s *syscall.Statfs_t) int64 { return cmp.Or(int64(s.Frsize), int64(s.Bsize)) }
