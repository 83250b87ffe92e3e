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

// lockShared opens or creates a directory, with a shared lock that protects it from eviction. It
// tries again if another process has deleted the directory meanwhile.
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

// lockUnused locks a directory exclusively. It fails with EWOULDBLOCK if the directory is in use.
func lockUnused(path string) (*os.File, error) { return lock(path, unix.LOCK_EX|unix.LOCK_NB) }

// lock opens and flocks a directory. It returns fs.ErrNotExist if that was deleted or replaced.
func lock(path string, how int) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(dir.Fd()), how)
	locked, _ := dir.Stat()
	if present, statErr := os.Stat(path); statErr != nil || !os.SameFile(locked, present) {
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

// evict deletes a cache entry, unless it is in use. It removes noteFile first, so that a partly
// deleted image never counts as whole. It then renames the entry, so that a new pull need not wait.
func evict(path string) {
	dir, err := lockUnused(path)
	if err != nil {
		return
	}
	defer unlock(dir)
	if os.Remove(filepath.Join(path, noteFile)) == nil {
		_ = dir.Sync() // so that the removal survives a crash of the machine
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

// writeJSON stores value in a file. It need not be atomic, since readJSON rejects a partial file.
func writeJSON(path string, value any) error {
	text, _ := json.Marshal(value) // cannot fail
	return os.WriteFile(path, text, 0o600)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
