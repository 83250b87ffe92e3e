package shm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

// Remove deletes the files in a list that Watch has written, with the rights of their owner. It
// spares files that are open or mapped, or have changed since the last run ended and touched the
// list.
func Remove(list string) {
	var listed unix.Stat_t
	err := unix.Stat(list, &listed)
	if err != nil {
		return
	}
	top, _ := os.Open(mountPoint) // after an error, each removal below fails
	defer top.Close()
	text, _ := os.ReadFile(list)
	var retries []func() // for directories, since the files of a later run follow them in the list
	for line := range strings.Lines(string(text)) {
		owner := &syscall.Credential{}
		var inode uint64
		var path string
		if _, err := fmt.Sscanf(line, listLine, &owner.Uid, &owner.Gid, &inode, &path); err != nil {
			continue
		}
		if int(owner.Uid) == os.Geteuid() {
			owner = nil // no change of user is needed
		}
		remove := func() {
			_ = userpath.As(owner, nil, func(userpath.FS) { err = removeUnused(top, path, inode, listed.Mtim) })
		}
		remove()
		if err == unix.ENOTEMPTY {
			retries = append(retries, remove)
		}
	}
	for _, remove := range retries {
		remove()
	}
}

// removeUnused removes path below top, unless it was replaced, changed after lastRun, or is in use.
func removeUnused(top *os.File, path string, inode uint64, lastRun unix.Timespec) error {
	dir, err := userpath.OpenBelow(int(top.Fd()), filepath.Dir(path), userpath.OnlyPath)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	fd, err := userpath.OpenBelow(dir, filepath.Base(path), unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var f unix.Stat_t
	switch err := unix.Fstat(fd, &f); {
	case err != nil || f.Ino != inode:
		return err
	case f.Mode&unix.S_IFMT == unix.S_IFDIR:
		return unix.Unlinkat(dir, filepath.Base(path), unix.AT_REMOVEDIR)
	case f.Ctim.Nano() > lastRun.Nano():
		return nil
	}
	// The kernel grants this lease only if no other process has the file, in whatever namespace.
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return err
	}
	return unix.Unlinkat(dir, filepath.Base(path), 0)
}
