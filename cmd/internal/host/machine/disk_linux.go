package machine

import (
	"os"

	"golang.org/x/sys/unix"
)

// writeRange flushes a range of a file to the disk, and waits for that. Callers may ignore its
// error, since a later sync of the file system reports the failure again.
func writeRange(file *os.File, offset, bytes int64) error {
	return unix.SyncFileRange(int(file.Fd()), offset, bytes, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
}

func (m *localMachine) Sync(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	m.writeback.wait() // lets the gradual flush of large files finish first
	return unix.Syncfs(int(f.Fd()))
}

// SpaceOf returns the space on the file system of a directory; zeros if it is unknown.
func SpaceOf(dir string) (free, total Space) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return free, total
	}
	const most = 1 << 62 // prevents overflow: some file systems report the maximum uint64
	block := max(uint64(fs.Frsize), 1)
	toSpace := func(blocks, files uint64) Space {
		return Space{int64(min(blocks, most/block) * block), int64(min(files, most))}
	}
	return toSpace(fs.Bavail, fs.Ffree), toSpace(fs.Blocks, fs.Files)
}

// birth returns when an open file was created, in Unix nanoseconds; 0 if that is not recorded.
func birth(fd int) int64 {
	var stat unix.Statx_t
	_ = unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &stat)
	return stat.Btime.Sec*1e9 + int64(stat.Btime.Nsec)
}
