package keeper

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

// sharedName names the directory in which a program of another user writes its files for Muster.
// Only that user can enter it. The agent owns its parent, so the program cannot replace it with a
// link. Older agents made a single directory instead, and shared it with the user's group.

const sharedName = "private"

// SharedRoot returns the directory whose removal leaves nothing of a Spec.SharedDir.
func SharedRoot(dir string) string {
	if filepath.Base(dir) == sharedName {
		return filepath.Dir(dir)
	}
	return dir
}

// OpenUsersDir opens the directory name in outer, which the agent owns. It creates the directory if
// necessary, gives it to the user, and lets all users pass through outer. A nil user changes no
// rights.
func OpenUsersDir(outer *os.File, name string, user *syscall.Credential) (*os.File, error) {
	path := filepath.Join(outer.Name(), name)
	if err := unix.Mkdirat(int(outer.Fd()), name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, &fs.PathError{Op: "mkdir", Path: path, Err: err}
	}
	fd, err := userpath.OpenBelow(int(outer.Fd()), name, unix.O_DIRECTORY)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	inner := os.NewFile(uintptr(fd), path)
	if user != nil && isOwn(inner) {
		if err := errors.Join(outer.Chmod(0o711), inner.Chown(int(user.Uid), int(user.Gid))); err != nil {
			_ = inner.Close()
			return nil, err
		}
	}
	return inner, nil
}
