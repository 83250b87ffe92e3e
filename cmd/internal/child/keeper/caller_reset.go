package keeper

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// ResetDir prepares the Spec.Dir of an ended program for reuse, and reports whether it could. That
// is cheaper than creating new files. The directory must contain only the keeper's files and the
// regular file callersFile. The caller must rename the directory before the next Start.
func ResetDir(dir, callersFile string) bool {
	const files = 4 // newsFile, controlFile, statusFile and callersFile
	opened, err := openRaw(dir, unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer opened.Close()
	entries, err := opened.ReadDir(files + 1) // the program may have left millions
	if err != nil || len(entries) != files {
		return false
	}
	preventsReuse := func(e os.DirEntry) bool {
		switch e.Name() {
		case newsFile, controlFile:
			return !isUnusedFIFO(filepath.Join(dir, e.Name()))
		case statusFile, callersFile:
			return !e.Type().IsRegular()
		}
		return true
	}
	if slices.ContainsFunc(entries, preventsReuse) {
		return false
	}
	status, err := openRaw(filepath.Join(dir, statusFile), os.O_WRONLY, 0)
	if err != nil {
		return false
	}
	_, err = status.WriteString("\n") // one byte keeps a block allocated, in case the disk fills up
	return errors.Join(err, status.Truncate(1), status.Close()) == nil
}

// isUnusedFIFO reports whether a FIFO has no reader, in which case the open fails with ENXIO. An
// earlier keeper that still read the FIFO would take the orders for the next program.
func isUnusedFIFO(path string) bool {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err == nil {
		_ = unix.Close(fd)
	}
	return errors.Is(err, unix.ENXIO)
}
