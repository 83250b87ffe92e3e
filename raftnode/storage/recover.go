package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Recovery describes how far the log of a stopped node was read, by log indexes.
type Recovery struct {
	Applied   uint64 // the last entry in the recovered state
	Committed uint64 // the last entry that is known to be committed
	Last      uint64 // the last entry of the log
	LastTerm  uint64 // the term of that entry; Raft compares logs by it first, and then by Last
	// Warning describes damage through which the log may have lost its end; empty without any.
	Warning string
}

// Replayer rebuilds a state from a snapshot and the entries after it.
type Replayer interface {
	Restore(snapshot io.ReadCloser) error
	Replay(*raft.Log) error
}

// Recover replays the snapshot and the log of a stopped node, up to the last entry that is known to
// be committed, or to the end of the log if uncommitted is true. It changes nothing in the data
// directory, and fails while a server uses it.
//
// Raft does not store the commit index, so Recover derives it from two facts. A snapshot contains
// committed entries only, and each sealed entry carries the commit index that its leader knew. The
// last entries before the node stopped may therefore be committed without being known to be.
func Recover(dir string, state Replayer, uncommitted bool) (r Recovery, err error) {
	warning, err := withStoppedLog(dir, func(log raft.LogStore) (err error) {
		r, err = replay(dir, log, state, uncommitted)
		return err
	})
	r.Warning = warning
	return r, err
}

// withStoppedLog passes the log of a stopped node to use, and changes no file. It returns the
// Warning of a Recovery.
func withStoppedLog(dir string, use func(raft.LogStore) error) (warning string, err error) {
	unlock, err := lockDir(dir, syscall.LOCK_SH)
	if err != nil {
		return "", err
	}
	defer unlock()
	if err := checkExchange(dir); err != nil {
		return "", err
	}
	inWAL, err := exists(filepath.Join(dir, walDir))
	if err != nil {
		return "", err
	}
	id, _, identityErr := Describe(dir)
	in, readErr := readDirectory(dir, id, "")
	switch {
	case in.covered != nil:
		err = use(in.keptLog())
	case inWAL:
		err = withCopyOfWAL(dir, use)
	default:
		err = withReadOnlyBolt(dir, use)
	}
	if err != nil {
		return "", err
	}
	return in.describeLoss(readErr, identityErr), nil
}

// describeLoss returns the Warning of a Recovery, which is the last resort and takes what is left.
func (in *inspection) describeLoss(readErr, identityErr error) string {
	err := readErr
	if err == nil {
		err = cmp.Or(in.checkEnd(), in.checkCluster(), identityErr)
	}
	if damage, ok := errors.AsType[*Damage](err); ok {
		return damage.Finding()
	}
	switch {
	case err != nil:
		return err.Error()
	case in.identity.Doubt != nil:
		return in.identity.Doubt.Cause
	}
	return in.torn()
}

func withReadOnlyBolt(dir string, use func(raft.LogStore) error) error {
	path := filepath.Join(dir, boltFile)
	c, err := readBoltFile(path, nil)
	if err = cmp.Or(checkUsed(dir), err); err != nil {
		return err
	}
	if c.values == nil {
		return newDamage(path, errors.New("it is empty"))
	}
	bolt, err := openBoltDB(path, true)
	if err != nil {
		return err
	}
	defer bolt.Close()
	return use(&checkedLog{Backend: bolt, dir: dir})
}

func withCopyOfWAL(dir string, use func(raft.LogStore) error) (err error) {
	// Opening segments may repair them, so a copy is opened.
	scratch, err := os.MkdirTemp("", "muster-recover-*")
	if err != nil {
		return fmt.Errorf("copy the log: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	if err := os.CopyFS(scratch, walToCopy(filepath.Join(dir, walDir))); err != nil {
		return fmt.Errorf("copy the log in %s: %w; if the disk of the copy is full, set TMPDIR to use another", dir, err)
	}
	segments, err := openWAL(scratch)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, segments.Close()) }()
	return use(&checkedLog{Backend: segments, dir: dir})
}

// replay is Recover with the log open.
func replay(dir string, log raft.LogStore, state Replayer, uncommitted bool) (Recovery, error) {
	first, err := log.FirstIndex()
	if err != nil {
		return Recovery{}, fmt.Errorf("read the log: %w", err)
	}
	last, err := log.LastIndex()
	if err != nil {
		return Recovery{}, fmt.Errorf("read the log: %w", err)
	}
	restored, err := restoreNewest(dir, state, first, last)
	if err != nil {
		return Recovery{}, err
	}
	snapshot := restored.Index
	switch {
	case first > snapshot+1:
		return Recovery{}, fmt.Errorf(
			"%s: the log begins at index %d, but the newest snapshot ends at %d: the entries between are lost",
			dir, first, snapshot)
	case snapshot == 0 && last == 0:
		return Recovery{}, fmt.Errorf("%s contains no state: this node never took part in a cluster", dir)
	}
	replaced, err := isReplaced(log, &restored)
	if err != nil {
		return Recovery{}, err
	}
	if replaced {
		last = snapshot
	}
	r := Recovery{Last: max(last, snapshot)}
	r.LastTerm, err = lastTerm(log, restored, last)
	if err != nil {
		return Recovery{}, err
	}
	r.Committed, err = knownCommitted(log, snapshot, last)
	if err != nil {
		return Recovery{}, err
	}
	end := r.Committed
	if uncommitted {
		end = r.Last
	}
	if err := replayCommands(log, state, snapshot, end); err != nil {
		return Recovery{}, err
	}
	r.Applied = max(snapshot, end)
	return r, nil
}

// lastTerm returns the term of the last entry, or that of the snapshot if no entry follows it.
func lastTerm(log raft.LogStore, snapshot raft.SnapshotMeta, last uint64) (uint64, error) {
	if last <= snapshot.Index {
		return snapshot.Term, nil
	}
	var entry raft.Log
	if err := log.GetLog(last, &entry); err != nil {
		return 0, fmt.Errorf("read log entry %d: %w", last, err)
	}
	return entry.Term, nil
}

// replayCommands replays the commands after the index applied, up to and including the index end.
func replayCommands(log raft.LogStore, state Replayer, applied, end uint64) error {
	for ; applied < end; applied++ {
		var entry raft.Log
		if err := log.GetLog(applied+1, &entry); err != nil {
			return fmt.Errorf("read log entry %d: %w", applied+1, err)
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := state.Replay(&entry); err != nil {
			return err
		}
	}
	return nil
}

// knownCommitted returns the last index that is known to be committed: the commit index in the
// newest entry that carries one, or the end of the snapshot. An entry proves this even if it was
// never committed itself, because two logs that share an entry share all entries before it.
func knownCommitted(log raft.LogStore, snapshot, last uint64) (uint64, error) {
	for i := last; i > snapshot; i-- {
		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return 0, fmt.Errorf("read log entry %d: %w", i, err)
		}
		entry := &musterv1.Entry{}
		if l.Type != raft.LogCommand || proto.Unmarshal(l.Data, entry) != nil {
			continue
		}
		if committed := entry.GetCommitted(); committed > 0 {
			return max(committed, snapshot), nil
		}
	}
	return snapshot, nil
}

// restoreNewest restores the newest snapshot, or an older one if the newest is damaged and the log
// contains all entries since. It returns that snapshot; zero without one. Index and term come from
// the directory's name, so a damaged description does not matter.
func restoreNewest(dir string, state Replayer, first, last uint64) (raft.SnapshotMeta, error) {
	snapshots, damaged := snapshotNames(dir)
	if damaged != nil { // The newest one may be missing from the list.
		return raft.SnapshotMeta{}, damaged
	}
	for i, s := range snapshots {
		if i > 0 && (first > s.Index+1 || last < snapshots[0].Index) {
			break
		}
		file, err := openToRead(filepath.Join(dir, snapshotsDir, s.ID, stateFile))
		if err == nil {
			err = errors.Join(state.Restore(&snapshotReader{file, s}), file.Close())
		}
		if err == nil {
			return s, nil
		}
		damaged = errors.Join(damaged, err)
	}
	return raft.SnapshotMeta{}, damaged
}
