package ledger

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/hashicorp/raft"
)

// VoteKey is the value in which package storage keeps the last vote.
const VoteKey = "MusterVote"

// Disk is the content of a disk. A write changes it at once and as a whole.
type Disk struct {
	Name   string // of the server
	Term   uint64
	Values map[string][]byte

	ledger    *Ledger     // nil after Detach
	log       []*Entry    // without gaps
	snapshots []*Snapshot // the newest first
}

// NewDisk returns an empty disk, whose writes the ledger checks.
func (l *Ledger) NewDisk(name string) *Disk {
	return &Disk{Name: name, Values: map[string][]byte{}, ledger: l}
}

// Detach returns the disk of the next process. The goroutines of the dead one may go on writing to
// d, which counts for nothing.
func (d *Disk) Detach() *Disk {
	next := *d
	next.Values, next.log = maps.Clone(d.Values), slices.Clone(d.log)
	d.ledger = nil
	return &next
}

// Bounds returns the first and the last index of the log; zeros if it is empty.
func (d *Disk) Bounds() (first, last uint64) {
	if len(d.log) == 0 {
		return 0, 0
	}
	return d.log[0].Index, d.log[len(d.log)-1].Index
}

// entry returns nil for an index that the log lacks.
func (d *Disk) entry(index uint64) *Entry {
	if len(d.log) == 0 || index-d.log[0].Index >= uint64(len(d.log)) {
		return nil
	}
	return d.log[index-d.log[0].Index]
}

// snapshotEnd returns the last entry of the newest snapshot.
func (d *Disk) snapshotEnd() *Entry {
	if len(d.snapshots) == 0 {
		return emptyLog
	}
	return d.snapshots[0].End
}

// HasReplacedLog reports whether an installed snapshot has replaced the log, which is still there.
func (d *Disk) HasReplacedLog() bool {
	return len(d.log) > 0 && !d.log[len(d.log)-1].Extends(d.snapshotEnd())
}

// End returns the last entry of log and snapshot.
func (d *Disk) End() *Entry {
	if len(d.log) == 0 || d.HasReplacedLog() {
		return d.snapshotEnd()
	}
	return d.log[len(d.log)-1]
}

// StoreEntries appends those that the log lacks.
func (d *Disk) StoreEntries(entries []*raft.Log) {
	for _, e := range entries {
		stored := &Entry{Log: *e}
		if d.ledger != nil {
			stored = d.ledger.storeEntry(d, e)
		}
		if d.entry(e.Index) == nil {
			d.log = append(d.log, stored)
		}
	}
}

// DeleteEntries ignores those that do not exist, as bbolt does.
func (d *Disk) DeleteEntries(first, last uint64) {
	if d.ledger != nil {
		d.ledger.deleteEntries(d, first, last)
	}
	d.log = slices.DeleteFunc(d.log, func(e *Entry) bool { return first <= e.Index && e.Index <= last })
}

// Reload takes the term and the log that a start has found in real files. They may have a write
// that never returned. Unless the server knows that it may have lost one, the usual checks apply.
func (d *Disk) Reload(term uint64, entries []*raft.Log, knowsOfLoss bool) {
	var last uint64
	if len(entries) > 0 {
		last = entries[len(entries)-1].Index
	}
	if knowsOfLoss {
		d.Term = min(d.Term, term)
	} else {
		d.DeleteEntries(last+1, math.MaxUint64)
	}
	d.StoreTerm(term)
	d.log = nil
	for _, stored := range entries {
		e := d.ledger.entries[[2]uint64{stored.Index, stored.Term}]
		if e == nil || !bytes.Equal(e.Data, stored.Data) {
			e = d.ledger.storeEntry(d, stored)
		}
		d.ledger.noteStored(d, e)
		d.log = append(d.log, e)
	}
}

// StoreTerm stores the current term.
func (d *Disk) StoreTerm(term uint64) {
	if d.ledger != nil {
		d.ledger.storeTerm(d, term)
	}
	d.Term = term
}

// Vote decodes the value at VoteKey, which must exist.
func (d *Disk) Vote() (term uint64, candidate string) {
	value := d.Values[VoteKey]
	return binary.BigEndian.Uint64(value), d.ledger.Name(string(value[8:]))
}

// CheckVote follows each write of VoteKey that succeeds.
func (d *Disk) CheckVote() {
	if d.ledger != nil {
		term, candidate := d.Vote()
		d.ledger.storeVote(d, term, candidate)
	}
}

// CheckApplied requires that the disk has the entry at an index, and that it is committed.
func (d *Disk) CheckApplied(index uint64) {
	if end := d.End(); end.Index < index {
		d.ledger.Fail("commit", "%s has applied the index %d, but its disk ends with %v", d.Name, index, end)
	}
	d.ledger.Commit(d.Name, d.End().UpTo(index))
}

// StoreSnapshot keeps the two newest snapshots, as Raft's files do.
func (d *Disk) StoreSnapshot(s *Snapshot) {
	if d.ledger != nil {
		s.End = d.ledger.storeSnapshot(d, s.Meta)
	}
	all := append([]*Snapshot{s}, d.snapshots...)
	slices.SortStableFunc(all, func(a, b *Snapshot) int { return cmp.Compare(b.Meta.Index, a.Meta.Index) })
	d.snapshots = all[:min(2, len(all))]
}

// Snapshot is a raft.SnapshotSink, and later a part of a disk.
type Snapshot struct {
	bytes.Buffer
	Meta raft.SnapshotMeta
	// End is its last entry, once the ledger has checked it.
	End *Entry

	store    func(*Snapshot) error
	isClosed bool
}

// NewSnapshot takes the arguments of raft.SnapshotStore.Create. Close calls store.
func NewSnapshot(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, store func(*Snapshot) error) *Snapshot {
	id := fmt.Sprintf("%d-%d-%x", term, index, rand.Uint32())
	meta := raft.SnapshotMeta{Version: v, ID: id, Index: index, Term: term, Configuration: c.Clone(), ConfigurationIndex: cIndex}
	return &Snapshot{Meta: meta, store: store}
}

// ID implements raft.SnapshotSink.
func (s *Snapshot) ID() string { return s.Meta.ID }

// Cancel implements raft.SnapshotSink.
func (s *Snapshot) Cancel() error {
	s.isClosed = true
	return nil
}

// Close implements raft.SnapshotSink.
func (s *Snapshot) Close() error {
	if s.isClosed {
		return nil
	}
	s.isClosed, s.Meta.Size = true, int64(s.Len())
	return s.store(s)
}
