package keeper

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"muster/cmd/internal/child/keeper/shm"
	"muster/cmd/internal/sys/userpath"
)

// TempFor returns the temporary directory of this process, or /tmp if the user may not enter it.
// The path is absolute, since programs have other working directories. user may be nil.
func TempFor(user *syscall.Credential) string {
	const public = "/tmp"
	dir, err := filepath.Abs(os.TempDir())
	if err == nil && user != nil && dir != public {
		_ = userpath.As(user, nil, func(userpath.FS) { _, err = os.Stat(dir + "/.") }) // "/." needs the right to enter
	}
	if dir == "" || errors.Is(err, fs.ErrPermission) {
		return public
	}
	return dir
}

// NewSharedDir creates a directory below parent, and returns a path inside it for Spec.SharedDir.
// That path does not exist until ShareDir is called.
func NewSharedDir(parent string) (string, error) {
	outer, err := os.MkdirTemp(parent, "muster-rank-")
	return filepath.Join(outer, sharedName), err
}

// ShareDir creates dir, a result of NewSharedDir, and gives it to the user. dir may exist already.
func ShareDir(dir string, user *syscall.Credential) error {
	outer, err := HoldDir(nil, SharedRoot(dir), nil)
	if err != nil {
		return err
	}
	defer outer.Close()
	inner, err := OpenUsersDir(outer, sharedName, user)
	if err != nil {
		return err
	}
	return inner.Close()
}

// RemoveShm deletes the unused files in /dev/shm that a Scratch.ShmList names.
func RemoveShm(list string) { shm.Remove(list) }
