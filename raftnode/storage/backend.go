package storage

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// LogKind is how a node stores its log. Term and vote are in a bbolt file with both kinds.
type LogKind string

const (
	// Bolt stores the log in the bbolt file. It is the default.
	Bolt LogKind = "boltdb"
	// WAL stores the log in segment files of hashicorp/raft-wal. A write needs one sync, not two.
	WAL LogKind = "wal"
)

func (k LogKind) check() error {
	if k != Bolt && k != WAL {
		return fmt.Errorf("log store %q: choose %s or %s", k, Bolt, WAL)
	}
	return nil
}

const (
	boltFile = "raft.db"
	// walDir contains the segments. If it exists, it is the node's whole log.
	walDir = "wal"
)

// Backend keeps a log, and single values by key.
type Backend interface {
	raft.LogStore
	raft.StableStore
}

// lockDir keeps servers out of a data directory, in a mode of flock. Every use of one begins here.
func lockDir(dir string, mode int) (unlock func(), err error) {
	if _, err := CheckRelease(dir); err != nil {
		return nil, err
	}
	return lockFile(filepath.Join(dir, boltFile), mode)
}

// checkUsed returns an error unless a node has used a directory before.
func checkUsed(dir string) error {
	if found, err := exists(filepath.Join(dir, boltFile)); err != nil || !found {
		return errors.Join(fmt.Errorf("%s is not the data directory of a node: there is no %s", dir, boltFile), err)
	}
	return nil
}

// checkLogKind refuses a directory with a log of another kind, unless kind is empty.
func checkLogKind(dir string, kind LogKind, inBolt, inWAL bool) error {
	const remedy = "the log of %s is in the store %s: start the server with --log-store %s, " +
		"or run `muster server migrate-log --data-dir %s --to %s` first"
	switch {
	case kind != "" && inWAL && inBolt:
		return fmt.Errorf("a migration of the log in %s was interrupted: run `muster server migrate-log --data-dir %s --to %s` again", dir, dir, kind)
	case kind == Bolt && inWAL:
		return fmt.Errorf(remedy, dir, WAL, WAL, dir, Bolt)
	case kind == WAL && inBolt:
		return fmt.Errorf(remedy, dir, Bolt, Bolt, dir, WAL)
	}
	return nil
}
