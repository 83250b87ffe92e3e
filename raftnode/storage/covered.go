package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
)

// The log keeps entries that a snapshot covers only to serve lagging followers. So a start that
// finds the log damaged reads it again from the snapshot on. If that rest is whole, the start
// writes it to new files, as rewrite.go does. The node loses nothing, and keeps its id and its
// vote.
//
// A damaged entry cannot say where it belongs. So the rest must prove that nothing is missing:
//
//   - The snapshot, the term, the vote and the record of the log's end verify.
//   - Each entry from the snapshot to that end is there, and matches its checksum.
//   - These entries continue the snapshot, and not a log that the snapshot has replaced.
//
// For example, a snapshot ends at 60 and the record at 90. Damage to 55 or 60 is dropped with all
// entries before it. Damage to 61 is refused, even if it has turned that index into 29.

// maxBadBlocks limits the failed reads in a segment, since each may take seconds.
const maxBadBlocks = 8

var errIncomplete = errors.New("the log after the snapshot is incomplete")

// readUncovered returns the directory without the covered part of its log, after read has failed
// with that damage. It returns nil unless the rest is whole.
func (in *inspection) readUncovered(kind LogKind, damage *Damage) *inspection {
	// The older snapshot does if the newest one is damaged, too, and can be set aside.
	for _, snapshot := range in.snapshots[:min(len(in.snapshots), keptSnapshots)] {
		// If the page of the snapshot's last entry is damaged, the next page may still be sound.
		for _, from := range []uint64{snapshot.Index, snapshot.Index + 1} {
			rest := &inspection{dir: in.dir, identity: in.identity, covered: damage, keptFrom: from}
			if rest.read(kind) == nil && rest.checkKept(snapshot) == nil && rest.startsWithoutRepair() {
				return rest
			}
		}
	}
	return nil
}

func (in *inspection) startsWithoutRepair() bool {
	err := in.check()
	return err == nil || isDispensable(err)
}

// keep takes an entry that has verified.
func (in *inspection) keep(l *raft.Log) {
	if l.Index >= in.keptFrom {
		in.kept = append(in.kept, l)
	}
}

// checkKept requires that the kept entries are all that follow a snapshot, and makes them the log.
func (in *inspection) checkKept(snapshot raft.SnapshotMeta) error {
	slices.SortStableFunc(in.kept, func(a, b *raft.Log) int { return cmp.Compare(a.Index, b.Index) })
	end := max(in.log.last, snapshot.Index)
	hasRecord := in.recorded.Index > 0
	if !hasRecord || end < in.recorded.Index || in.recorded.checkBallot(in.ballot) != nil {
		return errIncomplete
	}
	next := snapshot.Index + 1
	if len(in.kept) > 0 {
		next = min(next, in.kept[0].Index)
	}
	for _, l := range in.kept {
		if l.Index != next {
			return errIncomplete
		}
		next++
	}
	if next != end+1 || !in.continues(snapshot) {
		return errIncomplete
	}
	in.log.first, in.log.last, _ = bounds(in.keptLog())
	return nil
}

// continues reports whether the kept entries are known to follow the last entry of a snapshot.
func (in *inspection) continues(snapshot raft.SnapshotMeta) bool {
	if len(in.kept) == 0 {
		return true
	}
	first, last := in.kept[0], in.kept[len(in.kept)-1]
	if first.Term == snapshot.Term { // One leader wrote both.
		return true
	}
	committed, err := knownCommitted(in.keptLog(), snapshot.Index-1, last.Index)
	return err == nil && first.Index > snapshot.Index && committed >= snapshot.Index
}

func (in *inspection) keptLog() raft.LogStore {
	log := raft.NewInmemStore()
	_ = log.StoreLogs(in.kept) // never fails in memory
	return log
}

// keepFromBolt is readBoltFile without the pages that have only covered entries.
func (in *inspection) keepFromBolt() (content, error) {
	file, err := openToRead(in.boltPath())
	if err != nil {
		return content{}, err
	}
	defer file.Close()
	return readBolt(file, in.keptFrom, math.MaxUint64, func(index uint64, k boltKey) error {
		if l, err := k.verifiedEntry(index); err == nil {
			in.keep(l)
		}
		return nil
	})
}

// keepFromWAL is readWAL without the segments that have only covered entries.
func (in *inspection) keepFromWAL() (content, error) {
	list, c, err := readSegmentList(filepath.Join(in.dir, walDir))
	if err != nil || len(list.Segments) == 0 {
		return c, cmp.Or(err, errIncomplete)
	}
	c.last = list.tail().BaseIndex - 1
	for _, s := range list.Segments {
		isTail := s.SealTime.IsZero()
		if !isTail && s.MaxIndex < in.keptFrom {
			continue
		}
		b, size, skippedTo, err := readSegmentAround(list.path(s), maxBadBlocks)
		if err != nil {
			return c, err
		}
		entries, end := scanSegment(b)
		for _, l := range entries {
			isDeleted := l.Index < s.MinIndex || (!isTail && l.Index > s.MaxIndex)
			if !isDeleted {
				in.keep(l)
				c.last = max(c.last, l.Index)
			}
		}
		if isTail && skippedTo > end { // A block that cannot be read may have further entries.
			return c, errIncomplete
		}
		if isTail {
			torn, err := list.checkRest(b, end, size)
			c.torn = cmp.Or(torn, c.torn)
			return c, err
		}
	}
	return c, nil
}

// scanSegment returns the entries of a segment that match their own checksums, whatever lies
// between them. end follows the last one, and the commit of its batch.
func scanSegment(b []byte) (entries []*raft.Log, end int) {
	for at := segmentHeader; at+frameHeader <= len(b); {
		l, length := entryFrameAt(b[at:])
		if l == nil {
			at += frameHeader
			continue
		}
		entries = append(entries, l)
		at += length
		end = at
	}
	if len(entries) > 0 && end+frameHeader <= len(b) && b[end] == segment.FrameCommit {
		end += frameHeader
	}
	return entries, min(end, len(b))
}

// entryFrameAt returns the verified entry with which b begins, and the length of its frame; or nil.
func entryFrameAt(b []byte) (l *raft.Log, length int) {
	size := int(binary.LittleEndian.Uint32(b[4:]))
	if !bytes.HasPrefix(b, []byte{segment.FrameEntry, 0, 0, 0}) || size > len(b)-frameHeader {
		return nil, 0
	}
	l = &raft.Log{}
	err := withoutPanic(func() error { return (&wal.BinaryCodec{}).Decode(b[frameHeader:][:size], l) })
	if err != nil || !bytes.Equal(l.Extensions, checksum(l)) {
		return nil, 0
	}
	return l, frameHeader + paddedLength(size)
}

// dropCovered replaces the log by its kept entries. A crash leaves the old or the new log.
func (in *inspection) dropCovered() error {
	end, err := in.accept() // The new files hide a torn write.
	if err != nil {
		return err
	}
	_ = end.file.Close()
	kept := &fileLog{dir: in.dir, first: in.log.first, last: in.log.last, recent: in.kept, values: in.values()}
	defer func() { _ = removeRewriteDir(in.dir) }() // The next start tries again.
	next, err := kept.writeCopy(max(kept.first, 1), in.inWAL)
	if err == nil {
		err = next.bolt.Close()
	}
	switch {
	case err != nil:
	case in.inWAL:
		err = exchangeWAL(in.dir)
	default:
		err = renameSynced(next.bolt.file.path, in.boltPath())
	}
	if err != nil {
		return fmt.Errorf("drop the entries that the snapshot covers: %w", err)
	}
	return nil
}

// Dropped returns the damage that this start has dropped from the log, or nil.
func (s *Store) Dropped() *Damage { return s.dropped }
