package raftnode

import (
	"sync"
	"time"
)

// A snapshot leaves the latest entries in the log, for followers that have missed few. Raft counts
// them, and 4,096 entries of a restore would be a GiB. So the node lowers that count for each
// snapshot, until the entries fit into trailingBytes.
//
// A disk may also be short of space only because of the log, for example after a restore that has
// failed. The leader would refuse new work for good, since the log grows too slowly for the next
// snapshot. So a node then takes one at once, keeps a single entry, and shrinks its files.

const (
	// snapshotPause is the pause after a snapshot, as a multiple of its duration. Otherwise nodes with
	// a large state and a fast log would do nothing but write snapshots, and miss heartbeats.
	snapshotPause = 3
	// snapshotRetry is the pause after a snapshot that failed.
	snapshotRetry = 10 * time.Second
	// trailingBytes limits the entries that a snapshot leaves in the log.
	trailingBytes = 32 << 20
	// reclaimInterval separates two checks whether the log must give up its space.
	reclaimInterval = time.Second
	// minReclaimed is the least gain that is worth a snapshot, unless it ends the shortage.
	minReclaimed = 1 << 20
)

// takeSnapshots takes a snapshot whenever enough log has been applied.
func (n *Node) takeSnapshots() {
	for {
		select {
		case <-n.applier.snapshotDue:
		case <-n.ctx.Done():
			return
		}
		if !n.applier.isSnapshotDue() { // an outdated signal, sent during the last snapshot
			continue
		}
		began := time.Now()
		err := n.snapshot(n.applier.tail.fitting())
		pause := snapshotPause * time.Since(began)
		if err != nil && n.ctx.Err() == nil {
			n.logger.Warn("the snapshot failed", "error", err)
			pause = snapshotRetry
		}
		select {
		case <-time.After(pause):
			signal(n.applier.snapshotDue)
		case <-n.ctx.Done():
			return
		}
	}
}

// snapshot takes a snapshot that leaves some entries in the log.
func (n *Node) snapshot(trailing uint64) error {
	select {
	case n.snapshotting <- struct{}{}:
	case <-n.ctx.Done():
		return ErrNotServing
	}
	defer func() { <-n.snapshotting }()
	r := n.raft.Load()
	if trailing < n.cfg.TrailingLogs {
		r.setTrailingLogs(max(trailing, 1)) // Raft would have to restart after a deletion of all.
		defer r.setTrailingLogs(n.cfg.TrailingLogs)
	}
	return n.await(n.ctx, func() error { return r.Snapshot().Error() })
}

// reclaimSpace gives up the log whenever that relieves a shortage of space, until the node stops.
func (n *Node) reclaimSpace() {
	var kept int64 // what the log took after the last time, and so cannot give up
	for wasShort := false; n.ctx.Err() == nil; n.sleep(reclaimInterval) {
		space := n.Space()
		// A restore ends when it finds the disk short, and there is no snapshot until then.
		staysShort := wasShort && space.Short
		wasShort = space.Short
		if !staysShort || n.impaired() {
			continue
		}
		taken := n.storage.LogSpace()
		gain, snapshotBytes := taken-kept, n.storage.SnapshotBytes()
		isEnough := space.Free+gain >= space.Min
		isWorthwhile := gain >= max(minReclaimed, snapshotBytes) // Other servers on this disk may free the rest.
		fitsSnapshot := space.Free > snapshotBytes
		if !fitsSnapshot || (!isEnough && !isWorthwhile) {
			continue
		}
		began := time.Now()
		err := n.snapshot(1)
		if err == nil {
			err = n.scrubber.Shrink()
		}
		if err == nil {
			kept = n.storage.LogSpace()
			n.logger.Info("compacted the log, since the disk is short of space", "before", taken, "after", kept)
		} else if n.ctx.Err() == nil {
			n.logger.Warn("the disk is short of space, and the log cannot be compacted yet", "error", err)
		}
		n.sleep(max(snapshotRetry, snapshotPause*time.Since(began)))
	}
}

// logTail has the sizes of the latest applied entries. Its methods may be called concurrently.
type logTail struct {
	maxEntries uint64

	mu     sync.Mutex
	sizes  []int
	bytes  int  // their sum
	isFull bool // the entry before them would exceed trailingBytes
}

func (t *logTail) add(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sizes, t.bytes = append(t.sizes, bytes), t.bytes+bytes
	for t.bytes > trailingBytes || uint64(len(t.sizes)) > t.maxEntries {
		t.isFull = t.bytes > trailingBytes
		t.sizes, t.bytes = t.sizes[1:], t.bytes-t.sizes[0]
	}
}

// fitting returns how many entries a snapshot may leave in the log.
func (t *logTail) fitting() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isFull {
		return uint64(len(t.sizes))
	}
	return t.maxEntries
}
