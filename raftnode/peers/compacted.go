package peers

import (
	"slices"

	"github.com/hashicorp/raft"
)

// A leader that has missed responses sends entries again. The follower may have applied and
// compacted them by then, and Raft rejects entries whose predecessor it cannot read. The leader
// then sends its snapshot, which the follower does not need, and the same entries after it.
//
// Entries in a snapshot are committed, so every later leader has the same ones. The transport
// therefore confirms compacted entries without a comparison. Raft still checks the term of the
// sender, and compares each entry that is still in the log.
//
// Tests: raftnode.TestSnapshot_FollowerConfirmsWhatItHasCompacted, TestSkipCovered,
// storage.TestCompactedIndex_EndsBeforeTheLog.

// loadedSnapshotIndex returns the last entry that this node has both applied and stored in a
// snapshot. So a snapshot that it could not load does not count.
func (n *Network) loadedSnapshotIndex() uint64 {
	stored := n.cfg.Storage.SnapshotIndex()
	if stored == 0 {
		return 0
	}
	_, applied := n.cfg.Indexes()
	return min(stored, applied)
}

// skipCompacted removes from a request what this node has compacted.
func (n *Network) skipCompacted(q *raft.AppendEntriesRequest) {
	if q.PrevLogEntry > n.cfg.Storage.SnapshotIndex() { // the usual case, which reads no log
		return
	}
	skipCovered(q, min(n.loadedSnapshotIndex(), n.cfg.Storage.CompactedIndex()))
}

// skipCovered removes from a request what it states about the entries up to an index.
func skipCovered(q *raft.AppendEntriesRequest, covered uint64) {
	if covered == 0 || q.PrevLogEntry > covered {
		return
	}
	q.PrevLogEntry, q.PrevLogTerm = 0, 0 // Raft then looks for no predecessor
	q.Entries = slices.DeleteFunc(q.Entries, func(entry *raft.Log) bool { return entry.Index <= covered })
}
