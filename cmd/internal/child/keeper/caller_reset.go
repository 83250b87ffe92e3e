package keeper

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// ResetDir prepares the Spec.Dir of an ended program for another one, and reports whether it could.
// That is cheaper than new files. The directory may have one regular file of the caller, which must
// give it a new name before the next Start.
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
	_, err = status.WriteString("\n") // the file keeps its block, see writeStatus
	return errors.Join(err, status.Truncate(1), status.Close()) == nil
}

// isUnusedFIFO reports whether no process reads a FIFO. An earlier keeper that still did would take
// the orders for the next program.
func isUnusedFIFO(path string) bool {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err == nil {
		_ = unix.Close(fd)
	}
	return errors.Is(err, unix.ENXIO)
}
