package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Describe returns the identity and the kind of log of a data directory, without opening it.
func Describe(dir string) (id Identity, kind LogKind, err error) {
	text, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err == nil {
		err = json.Unmarshal(text, &id)
	}
	if err != nil {
		return id, kind, fmt.Errorf("read the identity in %s: %w", dir, err)
	}
	inWAL, err := exists(filepath.Join(dir, walDir))
	if inWAL {
		return id, WAL, err
	}
	return id, Bolt, err
}

// Replace moves the data of a stopped node from dir to the new directory backup, and then that of
// another cluster from fresh to dir. All must be on one file system. The identity changes last, so
// a server refuses the directory if Replace was interrupted.
func Replace(dir, fresh, backup string) (err error) {
	lock, err := openExistingBolt(dir, true)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	id, _, err := Describe(dir)
	if err != nil {
		return err
	}
	if err := os.Mkdir(backup, 0o700); err != nil {
		return err
	}
	if err := id.save(backup); err != nil {
		return err
	}
	for _, move := range []struct{ from, to string }{{dir, backup}, {fresh, dir}} {
		for _, name := range []string{walDir, boltFile, snapshotsDir, addressesFile} {
			if err := renameSynced(filepath.Join(move.from, name), filepath.Join(move.to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%w; move the files in %s back, and try again", err, backup)
			}
		}
	}
	return renameSynced(filepath.Join(fresh, identityFile), filepath.Join(dir, identityFile))
}
