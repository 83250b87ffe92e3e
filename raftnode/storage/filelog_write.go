package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"muster/raftnode/internal/diskhook"
)

// The files of a fileLog always have at least the entries within its bounds. So an append moves the
// bounds after it has succeeded, and a deletion before it begins. After a failed write, the next
// one first removes any entries beyond the end.

// write runs a change of the files. If it meets damage, it gives the node a moment to rewrite them.
// An error would end a leadership, and bar the node from the next one for its probation.
func (f *fileLog) write(change func() error) error {
	err := f.tryWrite(change)
	if isDamage(err) && f.findings.awaitRewrite() {
		return f.tryWrite(change)
	}
	return err
}

func (f *fileLog) tryWrite(change func() error) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	if f.isClosed {
		return errClosed
	}
	err := f.settle()
	if err == nil {
		err = change()
	}
	f.isUnsettled = err != nil
	f.findings.note(err)
	return err
}

// settle makes the files fit for a write, if the last one has failed.
func (f *fileLog) settle() error {
	if !f.isUnsettled {
		return nil
	}
	if err := f.bolt.file.checkName(); err != nil {
		return err
	}
	if err := f.bolt.settle(); err != nil {
		return err
	}
	if f.wal != nil {
		if err := f.reopenWAL(); err != nil {
			return err
		}
	}
	return f.deleteBeyondEnd()
}

func (f *fileLog) reopenWAL() error {
	if err := checkSameFile(f.wal.files.metaPath(), f.wal.files.metaInfo); err != nil {
		return err
	}
	next, err := f.wal.reopen()
	if err == nil {
		f.replaceWAL(next)
	}
	return err
}

func (f *fileLog) replaceWAL(next *walDB) {
	f.stores.Lock()
	defer f.stores.Unlock()
	_ = f.wal.Close()
	f.wal = next
}

func (f *fileLog) deleteBeyondEnd() error {
	if err := f.end.lower(max(f.last, f.snapshotIndex())); err != nil {
		return err
	}
	return f.entries().DeleteRange(f.last+1, math.MaxInt64)
}

// checkNames returns a Damage if a file that takes writes is gone. It follows each write, so that
// the node acknowledges nothing that a restart would not find.
func (f *fileLog) checkNames() error {
	err := f.bolt.file.checkName()
	if f.wal == nil {
		return err
	}
	files := f.wal.files
	return cmp.Or(err, checkSameFile(files.metaPath(), files.metaInfo), checkSameFile(files.tailPath, files.tailInfo))
}

func (f *fileLog) StoreLog(l *raft.Log) error { return f.StoreLogs([]*raft.Log{l}) }

func (f *fileLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	first, last := logs[0].Index, logs[len(logs)-1].Index
	return f.write(func() error {
		if err := cmp.Or(f.entries().StoreLogs(logs), f.checkNames()); err != nil {
			return err
		}
		if err := f.end.raise(last); err != nil {
			return err
		}
		diskhook.Stored(f.dir, logs)
		f.mu.Lock()
		defer f.mu.Unlock()
		if first == f.last+1 || f.last == 0 {
			f.remember(logs...)
		} else {
			f.recent = nil // Entries were overwritten, which bbolt allows.
		}
		f.first, f.last = cmp.Or(f.first, first), max(f.last, last)
		return nil
	})
}

// DeleteRange deletes a prefix or a suffix.
func (f *fileLog) DeleteRange(first, last uint64) error {
	if _, end := f.bounds(); last < end {
		return f.compact(last)
	}
	return f.write(func() error {
		f.narrow(f.first, max(first, 1)-1)
		err := f.deleteBeyondEnd()
		if err == nil {
			diskhook.Stored(f.dir, diskhook.Deletion{First: f.last + 1, Last: last})
		}
		return err
	})
}

// compact checks the pages of a prefix beside the appends, as a scrub does, since they may be many.
func (f *fileLog) compact(last uint64) error {
	isSuspect := f.checkPrefix(last) != nil
	err := f.tryWrite(func() error {
		f.narrow(last+1, f.last)
		if isSuspect {
			if err := f.checkPrefix(last); err != nil {
				return err
			}
		}
		return f.entries().DeleteRange(0, last)
	})
	if isDamage(err) {
		return nil // The rewrite drops these entries, and waits for the snapshot that compacts them.
	}
	return err
}

func (f *fileLog) checkPrefix(last uint64) error {
	f.stores.RLock()
	defer f.stores.RUnlock()
	_, err := readBolt(f.bolt.file, 0, last, nil)
	return err
}

// narrow drops the entries outside a range from the bounds.
func (f *fileLog) narrow(first, last uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.first, f.last = max(f.first, first), min(f.last, last)
	if f.first > f.last {
		f.first, f.last = 0, 0
	}
	f.recent = slices.DeleteFunc(f.recent, func(l *raft.Log) bool { return l.Index < f.first || l.Index > f.last })
}

// recordSnapshot raises the recorded end, since a leader's snapshot may reach beyond the log.
func (f *fileLog) recordSnapshot(index uint64) {
	f.writing.Lock()
	defer f.writing.Unlock()
	_ = f.end.raise(index) // The snapshot is stored, and the next write reports a bad disk.
}

func (f *fileLog) SetUint64(key []byte, value uint64) error {
	return f.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

func (f *fileLog) Set(key, value []byte) error {
	stored := bytes.Clone(value)
	if isBallotKey(key) {
		stored = withChecksum(value)
	}
	return f.write(func() error {
		if err := cmp.Or(f.storeOf(key).Set(key, stored), f.checkNames()); err != nil {
			return err
		}
		f.mu.Lock()
		f.values[string(key)] = stored
		f.mu.Unlock()
		b, _ := readBallot(f.values) // They were checked at the start.
		f.end.Term, f.end.VotedTerm = b.term, b.votedTerm()
		err := f.end.write()
		if err == nil {
			diskhook.Stored(f.dir, diskhook.Value{Key: string(key), Data: value})
		}
		return err
	})
}

// storeOf returns the store of a value. The cluster id marks the log, wherever that is.
func (f *fileLog) storeOf(key []byte) raft.StableStore {
	if bytes.Equal(key, clusterKey) {
		return f.entries()
	}
	return f.bolt
}
