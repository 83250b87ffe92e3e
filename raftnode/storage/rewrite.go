package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// A running node has its state, its term and vote, and its last entries in memory. So it repairs
// any damage in one way: it takes a snapshot, and writes new files with the rest of the log. A
// compaction would not do, since the log stores cannot delete what they cannot read.
//
// The node loses nothing, so it keeps its id and its vote. A crash leaves the old or the new
// version of each file.

// rewriteDir has the new files until they are complete.
const rewriteDir = "rewrite.tmp"

// CheckDir returns an error if the data directory itself is gone. New files at its path might be on
// another disk, such as the one below a mount point.
func (c *Scrubber) CheckDir() error {
	if isDamage(checkSameFile(c.s.dir, c.s.dirInfo)) {
		return fmt.Errorf("the data directory %s was removed or unmounted: put it back and start the server again, "+
			"or start it with an empty one and run `muster cluster rejoin %s` (runbook: one-disk-lost.md)", c.s.dir, c.s.Identity().Name)
	}
	return nil
}

// Snapshot stores a snapshot without Raft, whose main loop may be waiting for the damaged log. Once
// it has read the snapshot back, it removes the older ones.
func (c *Scrubber) Snapshot(at raft.SnapshotMeta, t raft.Transport, persist func(raft.SnapshotSink) error) error {
	sink, err := c.s.snapshots.create(at, t)
	if err != nil {
		return err
	}
	if err := persist(sink); err != nil {
		return err
	}
	at.ID = sink.ID()
	if err := checkSnapshot(c.s.dir, at, unpaced); err != nil {
		c.s.snapshots.drop(func(m raft.SnapshotMeta) bool { return m.ID == at.ID })
		return err
	}
	c.s.snapshots.drop(func(m raft.SnapshotMeta) bool { return m.Index <= at.Index && m.ID != at.ID })
	return nil
}

// Rewrite replaces the identity and a damaged log, which ends the damage. It returns a Damage if
// the newest snapshot or a later entry is unreadable.
func (c *Scrubber) Rewrite() error {
	newest, ok := c.s.snapshots.newest()
	if ok {
		if err := checkSnapshot(c.s.dir, newest, unpaced); err != nil {
			return err
		}
	}
	if err := c.s.changeIdentity(func(*Identity) {}); err != nil {
		return err
	}
	if !c.s.findings.concernLog() {
		c.s.findings.clear()
		return nil
	}
	// The snapshot's last entry stays. Raft does not know of the snapshot, and reads the term there.
	return c.s.files.rewrite(min(newest.Index, c.s.findings.applied()))
}

// rewrite writes new files with the recent entries, and at least those from an index on.
func (f *fileLog) rewrite(from uint64) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	err := f.replaceFiles(from)
	if err == nil {
		f.findings.clear()
	}
	return err
}

// Shrink returns the space of compacted entries to the disk, since bbolt never shortens its file.
// It also removes the older snapshot, which the log no longer follows. Writes wait while the rest
// of the log is copied, so call it after a compaction that has left few entries.
func (c *Scrubber) Shrink() error {
	if newest, ok := c.s.snapshots.newest(); ok {
		if err := checkSnapshot(c.s.dir, newest, unpaced); err != nil {
			return err
		}
		c.s.snapshots.drop(func(m raft.SnapshotMeta) bool { return m.Index < newest.Index })
	}
	f := c.s.files
	f.writing.Lock()
	defer f.writing.Unlock()
	if f.wal != nil { // It has deleted its segments.
		return nil
	}
	// New files would hide that the directory is gone: see CheckDir.
	if err := cmp.Or(c.CheckDir(), f.checkNames()); err != nil {
		return err
	}
	return f.replaceFiles(f.first)
}

// replaceFiles is called with writing held.
func (f *fileLog) replaceFiles(from uint64) error {
	if f.isClosed {
		return errClosed
	}
	oldestRecent := f.last + 1 - uint64(len(f.recent))
	from = min(from, oldestRecent, f.last)
	from = max(from, f.first, 1)
	defer func() { _ = removeRewriteDir(f.dir) }() // The next attempt or start tries again.
	next, err := f.writeCopy(from, f.wal != nil)
	if err != nil {
		return err
	}
	defer func() { _ = next.bolt.Close() }() // the old one, after the exchange
	f.narrow(from, f.last)
	f.isUnsettled = true
	if err := f.exchange(next); err != nil {
		return err
	}
	f.isUnsettled = false
	return nil
}

// writeCopy writes the values, and the entries from an index on, to rewriteDir. The caller closes
// the new raft.db.
func (f *fileLog) writeCopy(from uint64, inWAL bool) (_ *fileLog, err error) {
	next := &fileLog{dir: filepath.Join(f.dir, rewriteDir)}
	if err := errors.Join(removeRewriteDir(f.dir), os.Mkdir(next.dir, 0o700)); err != nil {
		return nil, err
	}
	if next.bolt, err = openBoltDB(filepath.Join(next.dir, boltFile), false); err != nil {
		return nil, err
	}
	if err := f.copyTo(next, from, inWAL); err != nil {
		_ = next.bolt.Close()
		return nil, err
	}
	return next, nil
}

func (f *fileLog) copyTo(next *fileLog, from uint64, inWAL bool) (err error) {
	if inWAL {
		if next.wal, err = openWAL(filepath.Join(next.dir, walDir)); err != nil {
			return err
		}
		defer next.wal.Close()
	}
	for key, value := range f.values {
		if err := next.storeOf([]byte(key)).Set([]byte(key), value); err != nil {
			return err
		}
	}
	for from <= f.last {
		var batch []*raft.Log
		for size := 0; size < copyBatch && from <= f.last; from++ {
			entry := &raft.Log{}
			if err := f.read(from, entry); err != nil {
				return err
			}
			batch = append(batch, entry)
			size += len(entry.Data)
		}
		if err := next.entries().StoreLogs(batch); err != nil {
			return err
		}
	}
	return nil
}

// exchange moves new files into place. The new raft.db stays open, so the directory stays locked.
func (f *fileLog) exchange(next *fileLog) error {
	if err := f.renewEnd(); err != nil {
		return err
	}
	if f.wal != nil {
		if err := exchangeWAL(f.dir); err != nil {
			return err
		}
		opened, err := openWAL(filepath.Join(f.dir, walDir))
		if err != nil {
			return err
		}
		f.replaceWAL(opened)
	}
	if err := renameSynced(next.bolt.file.path, f.bolt.file.path); err != nil {
		return err
	}
	f.stores.Lock()
	defer f.stores.Unlock()
	next.bolt.file.path = f.bolt.file.path
	f.bolt, next.bolt = next.bolt, f.bolt
	return nil
}

// exchangeWAL replaces the WAL by that in rewriteDir. After a crash, finishExchange completes that.
func exchangeWAL(dir string) error {
	if err := moveIfPresent(filepath.Join(dir, walDir), filepath.Join(dir, rewriteDir, walFormer)); err != nil {
		return err
	}
	return renameSynced(filepath.Join(dir, rewriteDir, walDir), filepath.Join(dir, walDir))
}

// finishExchange moves the new WAL into place, if the old one has made way for it.
func finishExchange(dir string) error {
	hasMadeWay, err := exists(filepath.Join(dir, rewriteDir, walFormer))
	if err != nil || !hasMadeWay {
		return err
	}
	return moveIfPresent(filepath.Join(dir, rewriteDir, walDir), filepath.Join(dir, walDir))
}

// checkExchange refuses a directory whose new WAL is not in place, as readers would miss the log.
func checkExchange(dir string) error {
	hasMadeWay, formerErr := exists(filepath.Join(dir, rewriteDir, walFormer))
	isWaiting, nextErr := exists(filepath.Join(dir, rewriteDir, walDir))
	if hasMadeWay && isWaiting {
		return fmt.Errorf("cannot read the log in %s: the server stopped while it replaced its files; start it once, and stop it again", dir)
	}
	return cmp.Or(formerErr, nextErr)
}

func removeRewriteDir(dir string) error {
	if err := finishExchange(dir); err != nil {
		return err
	}
	return os.RemoveAll(filepath.Join(dir, rewriteDir))
}

// renewEnd writes the record of the log's end to the file that has its name.
func (f *fileLog) renewEnd() error {
	end := f.end.logEnd
	end.Index = min(end.Index, max(f.last, f.snapshotIndex()))
	next, err := createEndRecord(f.dir, end)
	if err == nil {
		_ = f.end.file.Close()
		f.end = next
	}
	return err
}
