package paced

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"muster/system/clock"
)

// Remove deletes a file and frees its blocks in pieces. A file system that frees them all at once
// delays the syncs of the log meanwhile.
func Remove(ctx context.Context, path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if err != nil {
		return os.Remove(path)
	}
	defer f.Close() // frees the rest
	if err := os.Remove(path); err != nil {
		return err
	}
	for size := unsharedSize(f) - PieceBytes; size > 0; size -= PieceBytes {
		began := time.Now()
		if f.Truncate(size) != nil || f.Sync() != nil {
			break
		}
		// The pause leaves the disk to the log for at least half of the time.
		if !clock.Sleep(ctx, time.Since(began)+time.Millisecond) {
			break
		}
	}
	return nil
}

// unsharedSize returns the size of a deleted file, or 0 if truncating it could damage a backup: the
// file has another hard link, or is open elsewhere. The kernel refuses a write lease on such an
// open file, which serves as the test.
func unsharedSize(f *os.File) int64 {
	var stat unix.Stat_t
	if unix.Fstat(int(f.Fd()), &stat) != nil || stat.Nlink > 0 {
		return 0
	}
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return 0
	}
	return stat.Size
}
