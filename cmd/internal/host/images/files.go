package images

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/host/machine"
)

// lockShared keeps a directory from being deleted until it is closed. It creates a missing one.
func lockShared(path string) (*os.File, error) {
	for {
		if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		if dir, err := lock(path, unix.LOCK_SH); !errors.Is(err, fs.ErrNotExist) {
			return dir, err
		}
	}
}

// lockUnused fails with EWOULDBLOCK if a directory is locked.
func lockUnused(path string) (*os.File, error) { return lock(path, unix.LOCK_EX|unix.LOCK_NB) }

// lock returns fs.ErrNotExist if the previous holder has deleted the directory.
func lock(path string, how int) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(dir.Fd()), how)
	locked, _ := dir.Stat()
	if present, missing := os.Stat(path); missing != nil || !os.SameFile(locked, present) {
		err = fs.ErrNotExist
	}
	if err != nil {
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

// unlock unlocks and closes a directory. Close alone may not release the lock, since a child shares
// it between its fork and its exec.
func unlock(dir *os.File) {
	_ = unix.Flock(int(dir.Fd()), unix.LOCK_UN)
	_ = dir.Close()
}

// evict deletes an entry of the cache, unless it is in use. The note goes first, so that a part
// never counts as an image. The rest gets another name, so that a new pull need not wait for it.
func evict(path string) {
	dir, err := lockUnused(path)
	if err != nil {
		return
	}
	defer unlock(dir)
	if os.Remove(filepath.Join(path, noteFile)) == nil {
		_ = dir.Sync() // also after a crash of the machine
	}
	gone := filepath.Join(filepath.Dir(path), "gone-"+rand.Text())
	if os.Rename(path, gone) == nil {
		path = gone
	}
	_ = machine.RemoveTree(path) // the next sweep tries again
}

func readJSON(path string, into any) (ok bool) {
	text, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(text, into) == nil
}

// writeJSON need not be atomic, since readJSON refuses a part of a file.
func writeJSON(path string, value any) error {
	text, _ := json.Marshal(value) // cannot fail
	return os.WriteFile(path, text, 0o600)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
