package storage

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft keeps the end of its log and the members in memory. After some failed writes it goes on with
// a memory that differs from the disk:
//
//	the failed write                        Raft would
//	follows the deletion of the log's end   remember the deleted entries, and reject all appends
//	deletes the log's end, or all of it     append to a log that it takes for deleted, or the reverse
//	has a configuration                     use those members as leader, although no log has them
//	is visible, since only its sync failed  overwrite a part of its entries, and keep the rest
//
// So these are repeated until they succeed. Meanwhile Raft waits, and the fence is closed and
// reports the error. Any other failure reaches Raft, which steps down or rejects the entries.

// deleteChunk is how many entries one transaction of a compaction deletes. Deleting 90,000 entries
// in one would block appends for a tenth of a second.
const deleteChunk = 2048

// logStore adapts a log store to Raft's needs and reports its writes.
type logStore struct {
	raft.LogStore
	fence *Fence // nil before the node starts
	// before is a part of each write of entries, and comes first.
	before func([]*raft.Log) error
	// emptied is called after the whole log was deleted, with its former bounds.
	emptied func(first, last uint64)
	// stored is called with the duration of each write of entries.
	stored func(time.Duration)
	// truncated is set from the deletion of the log's end until the next write of entries.
	truncated atomic.Bool
}

// StoreLog stores one entry.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries in one transaction.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	if err := s.closeGap(logs); err != nil {
		return err
	}
	const what = "a write to the log"
	write := func() error {
		if s.before != nil {
			if err := s.before(logs); err != nil {
				return err
			}
		}
		return s.LogStore.StoreLogs(logs)
	}
	began := time.Now()
	err := s.fence.watch(what, write)
	if err != nil && s.mustSucceed(logs) {
		err = s.fence.insist(what, write)
	}
	if err != nil {
		return err
	}
	s.truncated.Store(false)
	if s.stored != nil {
		s.stored(time.Since(began))
	}
	return nil
}

// closeGap deletes a log that ends before the entries which follow a snapshot, if Prepare has not.
func (s *logStore) closeGap(next []*raft.Log) error {
	last, err := s.LastIndex()
	if err != nil || last == 0 || len(next) == 0 || next[0].Index <= last+1 {
		return err
	}
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	return s.DeleteRange(first, last)
}

// mustSucceed reports whether Raft cannot cope with the failure of a write.
func (s *logStore) mustSucceed(logs []*raft.Log) bool {
	last, _ := s.LastIndex()
	isVisible := len(logs) > 0 && last >= logs[0].Index
	hasConfiguration := slices.ContainsFunc(logs, isConfiguration)
	return s.truncated.Load() || hasConfiguration || isVisible
}

// IsMonotonic makes Raft delete the log after it has installed a snapshot. Otherwise a follower
// whose log diverges from the leader's would install the snapshot again and again (raft#697).
func (s *logStore) IsMonotonic() bool { return true }

// DeleteRange deletes a prefix or a suffix of the log. A suffix takes one transaction, even if it
// is the whole log: after a crash, a remainder would seem to follow the snapshot.
func (s *logStore) DeleteRange(first, last uint64) error {
	begin, end, err := bounds(s)
	if err != nil || end == 0 {
		return err
	}
	if last < end {
		return s.compact(first, last)
	}
	err = s.fence.insist(deletion, func() error { return s.LogStore.DeleteRange(first, last) })
	if err != nil {
		return err
	}
	s.truncated.Store(true)
	if first <= begin && s.emptied != nil {
		s.emptied(begin, end)
	}
	return nil
}

const deletion = "a deletion from the log"

// compact deletes a prefix in several transactions. A crash between them leaves a shorter prefix.
func (s *logStore) compact(first, last uint64) error {
	for ; first <= last; first += deleteChunk {
		err := s.fence.watch(deletion, func() error { return s.LogStore.DeleteRange(first, min(last, first+deleteChunk-1)) })
		if err != nil {
			return err
		}
	}
	return nil
}
