package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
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

// logFiles is a Backend in files.
type logFiles interface {
	Backend
	io.Closer
}

var errHeld = errors.New("held by another process")

// openBolt opens the bbolt file, whose lock keeps other processes out. Every use of a data
// directory begins with it.
func openBolt(dir string, readOnly bool) (*raftboltdb.BoltStore, error) {
	if _, err := CheckRelease(dir); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, boltFile)
	if err := checkBolt(path); err != nil {
		return nil, err
	}
	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path:                    path,
		MsgpackUseNewTimeFormat: true,
		BoltOptions: &bbolt.Options{
			Timeout:         time.Second,
			ReadOnly:        readOnly,
			NoFreelistSync:  true,
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: 1 << 30, // only address space; a writer that remaps the file blocks readers
		},
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("%s is %w: is this node running already?", path, errHeld)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return bolt, nil
}

// openExistingBolt is openBolt for a directory that a node has used before.
func openExistingBolt(dir string, readOnly bool) (*raftboltdb.BoltStore, error) {
	if found, err := exists(filepath.Join(dir, boltFile)); err != nil || !found {
		return nil, errors.Join(fmt.Errorf("%s is not the data directory of a node: there is no %s", dir, boltFile), err)
	}
	return openBolt(dir, readOnly)
}

// openLog opens a log of the given kind. It refuses a directory with a log of the other kind.
func openLog(dir string, kind LogKind, bolt *raftboltdb.BoltStore) (logFiles, error) {
	if err := checkLogKind(dir, kind, bolt); err != nil {
		return nil, err
	}
	if kind == WAL {
		return openWAL(filepath.Join(dir, walDir))
	}
	return bolt, nil
}

func checkLogKind(dir string, kind LogKind, bolt *raftboltdb.BoltStore) error {
	inWAL, err := exists(filepath.Join(dir, walDir))
	if err != nil {
		return err
	}
	last, err := (&checkedLog{Backend: bolt, dir: dir}).LastIndex()
	if err != nil {
		return fmt.Errorf("read %s: %w", filepath.Join(dir, boltFile), err)
	}
	inBolt := last > 0
	const remedy = "the log of %s is in the store %s: start the server with --log-store %s, " +
		"or run `muster server migrate-log --data-dir %s --to %s` first"
	switch {
	case inWAL && inBolt:
		return fmt.Errorf("a migration of the log in %s was interrupted: run `muster server migrate-log --data-dir %s --to %s` again", dir, dir, kind)
	case kind == Bolt && inWAL:
		return fmt.Errorf(remedy, dir, WAL, WAL, dir, Bolt)
	case kind == WAL && inBolt:
		return fmt.Errorf(remedy, dir, Bolt, Bolt, dir, WAL)
	}
	return nil
}

func openWAL(dir string) (*wal.WAL, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("log directory: %w", err)
	}
	if err := checkWAL(dir); err != nil {
		return nil, err
	}
	w, err := wal.Open(dir, wal.WithLogger(hclog.NewNullLogger()))
	if errors.Is(err, wal.ErrCorrupt) || errors.Is(err, os.ErrNotExist) {
		return nil, &Damage{Path: dir, Offset: unknownOffset, Cause: err}
	}
	if err != nil {
		return nil, fmt.Errorf("open the log in %s: %w", dir, err)
	}
	return w, nil
}

func exists(path string) (bool, error) {
	_, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
