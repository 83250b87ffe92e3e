package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// Describe returns the identity and the kind of log of a data directory, without opening it.
func Describe(dir string) (id Identity, kind LogKind, err error) {
	id, err = readIdentity(filepath.Join(dir, identityFile))
	if isDamage(err) {
		if copied, copyErr := readIdentity(filepath.Join(dir, identityCopy)); copyErr == nil {
			id, err = copied, nil
		}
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
func Replace(dir, fresh, backup string) error {
	unlock, err := lockDir(dir, syscall.LOCK_SH)
	if err != nil {
		return err
	}
	defer unlock()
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
		for _, name := range slices.Concat(raftFiles, []string{addressesFile, identityCopy}) {
			if err := moveIfPresent(filepath.Join(move.from, name), filepath.Join(move.to, name)); err != nil {
				return fmt.Errorf("%w; move the files in %s back, and try again", err, backup)
			}
		}
	}
	return renameSynced(filepath.Join(fresh, identityFile), filepath.Join(dir, identityFile))
}
