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

// TempFor returns the temporary directory of this process, or /tmp if a user may not enter that.
// The path is absolute, since programs have other working directories. user may be nil.
func TempFor(user *syscall.Credential) string {
	const public = "/tmp"
	dir, err := filepath.Abs(os.TempDir())
	if err == nil && user != nil && dir != public {
		_ = userpath.As(user, nil, func(userpath.FS) { _, err = os.Stat(dir + "/.") })
	}
	if dir == "" || errors.Is(err, fs.ErrPermission) {
		return public
	}
	return dir
}

// NewSharedDir returns the path of a Spec.SharedDir in a new directory below parent. ShareDir
// creates it.
func NewSharedDir(parent string) (string, error) {
	outer, err := os.MkdirTemp(parent, "muster-rank-")
	return filepath.Join(outer, sharedName), err
}

// ShareDir creates the directory of NewSharedDir for a user, unless it exists.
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

// RemoveShm deletes the files of a Scratch.ShmList, as shm.Remove describes.
func RemoveShm(list string) { shm.Remove(list) }
