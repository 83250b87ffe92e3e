package keeper

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// A program of another user writes its files for Muster to a directory that only its user can
// enter. That is inside one of the agent, so that the program cannot replace it with a link. An
// older agent has made one directory instead, and shared it with the user's group.

const sharedName = "private"

// NewSharedDir returns the path of a Spec.SharedDir in a new directory below parent. ShareDir
// creates it.
func NewSharedDir(parent string) (string, error) {
	outer, err := os.MkdirTemp(parent, "muster-rank-")
	return filepath.Join(outer, sharedName), err
}

// SharedRoot returns the directory whose removal leaves nothing of a Spec.SharedDir.
func SharedRoot(dir string) string {
	if filepath.Base(dir) == sharedName {
		return filepath.Dir(dir)
	}
	return dir
}

// ShareDir creates the directory of NewSharedDir for a user, unless it exists.
func ShareDir(dir string, user *syscall.Credential) error {
	outer, err := HoldDir(nil, SharedRoot(dir), nil)
	if err != nil {
		return err
	}
	defer outer.Close()
	inner, err := openShared(outer, user)
	if err != nil {
		return err
	}
	return inner.Close()
}

// openShared opens the user's directory inside outer, and creates it if it is missing.
func openShared(outer *os.File, user *syscall.Credential) (*os.File, error) {
	path := filepath.Join(outer.Name(), sharedName)
	if err := unix.Mkdirat(int(outer.Fd()), sharedName, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, &fs.PathError{Op: "mkdir", Path: path, Err: err}
	}
	fd, err := unix.Openat(int(outer.Fd()), sharedName, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	inner := os.NewFile(uintptr(fd), path)
	if isOwn(inner) {
		if err := errors.Join(outer.Chmod(0o711), inner.Chown(int(user.Uid), int(user.Gid))); err != nil {
			_ = inner.Close()
			return nil, err
		}
	}
	return inner, nil
}
