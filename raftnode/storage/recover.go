package storage

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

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
func Recover(dir string, state Replayer, uncommitted bool) (_ Recovery, err error) {
	bolt, err := openExistingBolt(dir, true)
	if err != nil {
		return Recovery{}, err
	}
	defer func() { err = errors.Join(err, bolt.Close()) }()
	inWAL, err := exists(filepath.Join(dir, walDir))
	if err != nil {
		return Recovery{}, err
	}
	if !inWAL {
		return replay(dir, &checkedLog{Backend: bolt, dir: dir}, state, uncommitted)
	}
	// Opening segments may repair them, so a copy is opened.
	scratch, err := os.MkdirTemp("", "muster-recover-*")
	if err != nil {
		return Recovery{}, fmt.Errorf("copy the log: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	if err := os.CopyFS(scratch, os.DirFS(filepath.Join(dir, walDir))); err != nil {
		return Recovery{}, fmt.Errorf("copy the log: %w; set TMPDIR to use another disk", err)
	}
	segments, err := openWAL(scratch)
	if err != nil {
		return Recovery{}, err
	}
	defer func() { err = errors.Join(err, segments.Close()) }()
	return replay(dir, &checkedLog{Backend: segments, dir: dir}, state, uncommitted)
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
	snapshot, err := restoreNewest(dir, state, first, last)
	if err != nil {
		return Recovery{}, err
	}
	switch {
	case first > snapshot+1:
		return Recovery{}, fmt.Errorf(
			"%s: the log begins at index %d, but the newest snapshot ends at %d: the entries between are lost",
			dir, first, snapshot)
	case snapshot == 0 && last == 0:
		return Recovery{}, fmt.Errorf("%s contains no state: this node never took part in a cluster", dir)
	}
	if all := readSnapshots(dir); len(all) > 0 && all[0].Index == snapshot {
		replaced, err := isReplaced(log, &all[0])
		if err != nil {
			return Recovery{}, err
		}
		if replaced {
			last = snapshot
		}
	}
	r := Recovery{Last: max(last, snapshot)}
	r.LastTerm, err = lastTerm(dir, log, snapshot, last)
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

// lastTerm returns the term of the last entry, or that of the newest snapshot if no entry follows
// the restored one.
func lastTerm(dir string, log raft.LogStore, snapshot, last uint64) (uint64, error) {
	if last <= snapshot {
		return readSnapshots(dir)[0].Term, nil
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
// contains all entries since. It returns the index of the snapshot; 0 without one.
func restoreNewest(dir string, state Replayer, first, last uint64) (uint64, error) {
	snapshots := readSnapshots(dir)
	var damaged error
	for _, s := range snapshots {
		if damaged != nil && (first > s.Index+1 || last < snapshots[0].Index) {
			break
		}
		file, err := os.Open(filepath.Join(dir, snapshotsDir, s.ID, stateFile))
		if err == nil {
			err = errors.Join(state.Restore(&snapshotReader{file, s.Index}), file.Close())
		}
		if err == nil {
			return s.Index, nil
		}
		damaged = errors.Join(damaged, err)
	}
	return 0, damaged
}

// readSnapshots lists the complete snapshots of a data directory, newest first. Like Raft's own
// store it ignores those whose description is damaged, but it writes nothing.
func readSnapshots(dir string) []raft.SnapshotMeta {
	files := os.DirFS(dir)
	names, _ := fs.Glob(files, snapshotsDir+"/*/meta.json") // fails only for a malformed pattern
	var snapshots []raft.SnapshotMeta
	for _, name := range names {
		var meta raft.SnapshotMeta
		b, err := fs.ReadFile(files, name)
		if err == nil && !strings.HasSuffix(path.Dir(name), partialSuffix) && json.Unmarshal(b, &meta) == nil {
			snapshots = append(snapshots, meta)
		}
	}
	slices.SortFunc(snapshots, func(a, b raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index))
	})
	return snapshots
}
