package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/migrate"
)

const (
	walPartial = walDir + ".tmp" // segments that a migration has not completed
	walFormer  = walDir + ".old" // segments that a migration has copied
	// copyBatch is how many bytes of log are copied at a time.
	copyBatch = 1 << 20
)

// MigrateLog moves the log of a stopped node into a store of the given kind, and returns the number
// of entries. After an interruption no server starts on the directory until MigrateLog has
// succeeded.
func MigrateLog(ctx context.Context, dir string, to LogKind) (entries uint64, err error) {
	if err := to.check(); err != nil {
		return 0, err
	}
	bolt, err := openInspected(dir)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, bolt.Close()) }()
	for _, leftover := range []string{walPartial, walFormer} {
		if err := os.RemoveAll(filepath.Join(dir, leftover)); err != nil {
			return 0, fmt.Errorf("remove files of an earlier migration: %w", err)
		}
	}
	inWAL, err := exists(filepath.Join(dir, walDir))
	switch {
	case err != nil:
		return 0, err
	case to == Bolt && inWAL:
		return copyToBolt(ctx, dir, bolt)
	case to == Bolt:
		return 0, nil
	case !inWAL:
		if entries, err = copyToWAL(ctx, dir, bolt); err != nil {
			return 0, err
		}
	}
	return entries, clearLog(bolt) // only now, when the segments are complete
}

// openInspected opens raft.db as a start would. A copy of the log would hide damage, or a doubt.
func openInspected(dir string) (*boltDB, error) {
	id, err := readExistingIdentity(dir)
	if err != nil {
		return nil, err
	}
	if err := checkExchange(dir); err != nil {
		return nil, err
	}
	in, err := inspect(dir, id, "")
	if err != nil {
		return nil, err
	}
	if in.covered != nil {
		return nil, fmt.Errorf("cannot read %s; a snapshot covers that, so start the server once, and stop it again", in.covered.Finding())
	}
	if in.torn() != "" {
		end, err := in.accept()
		if err != nil {
			return nil, err
		}
		_ = end.file.Close()
	}
	return openBoltDB(in.boltPath(), false)
}

func copyToWAL(ctx context.Context, dir string, bolt *boltDB) (entries uint64, err error) {
	partial := filepath.Join(dir, walPartial)
	w, err := openWAL(partial)
	if err != nil {
		return 0, err
	}
	entries, err = copyLog(ctx, &checkedLog{w, dir}, &checkedLog{bolt, dir})
	if err = errors.Join(err, w.Close()); err != nil {
		return 0, err
	}
	return entries, renameSynced(partial, filepath.Join(dir, walDir))
}

func copyToBolt(ctx context.Context, dir string, bolt *boltDB) (entries uint64, err error) {
	if err := clearLog(bolt); err != nil { // of an interrupted migration
		return 0, err
	}
	w, err := openWAL(filepath.Join(dir, walDir))
	if err != nil {
		return 0, err
	}
	entries, err = copyLog(ctx, &checkedLog{bolt, dir}, &checkedLog{w, dir})
	if err = errors.Join(err, w.Close()); err != nil {
		return 0, err
	}
	former := filepath.Join(dir, walFormer)
	if err := renameSynced(filepath.Join(dir, walDir), former); err != nil {
		return 0, err
	}
	return entries, os.RemoveAll(former)
}

// copyLog copies entries and cluster id into an empty store.
func copyLog(ctx context.Context, to, from Backend) (entries uint64, err error) {
	first, err := from.FirstIndex()
	if err != nil {
		return 0, fmt.Errorf("read the log: %w", err)
	}
	last, err := from.LastIndex()
	if err != nil {
		return 0, fmt.Errorf("read the log: %w", err)
	}
	if last > 0 {
		if err := migrate.CopyLogs(ctx, to, from, copyBatch, nil); err != nil {
			return 0, fmt.Errorf("copy the log: %w", err)
		}
		entries = last - first + 1
	}
	clusterID, err := from.Get(clusterKey)
	if err != nil && !isNotFound(err) {
		return 0, fmt.Errorf("read the cluster id: %w", err)
	}
	if len(clusterID) > 0 {
		if err := to.Set(clusterKey, clusterID); err != nil {
			return 0, fmt.Errorf("store the cluster id: %w", err)
		}
	}
	return entries, nil
}

func clearLog(bolt *boltDB) error {
	last, err := bolt.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	first, err := bolt.FirstIndex()
	if err != nil {
		return err
	}
	return (&logStore{LogStore: bolt}).DeleteRange(first, last)
}
