package storage

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// wal-meta.db lists the segments. All are sealed but the last one, the tail. The list has no
// checksum, and raft-wal believes it: it deletes files that are not listed, and creates a missing
// tail anew. So the list is first compared with itself and with the files.

// segmentList is the list of a WAL's directory.
type segmentList struct {
	dir string
	types.PersistentState
}

func (l segmentList) path(s types.SegmentInfo) string {
	return filepath.Join(l.dir, segment.FileName(s))
}

func (l segmentList) tail() types.SegmentInfo { return l.Segments[len(l.Segments)-1] }

// readSegmentList checks wal-meta.db. The list of a new directory is empty.
func readSegmentList(dir string) (segmentList, content, error) {
	list, path := segmentList{dir: dir}, filepath.Join(dir, metadb.FileName)
	c, err := readBoltFile(path, nil)
	if err != nil {
		return list, c, err
	}
	if text := c.values[metadb.MetaKey]; text != nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		if decoder.Decode(&list.PersistentState) != nil || !json.Valid(text) {
			return list, c, newDamage(path, errors.New("its list of segments is malformed"))
		}
	}
	return list, c, asDamage(path, list.check())
}

func (l segmentList) check() error {
	for i, s := range l.Segments {
		isTail := i == len(l.Segments)-1
		isValid := s.Codec == wal.CodecBinaryV1 && s.MinIndex >= s.BaseIndex && s.SealTime.IsZero() == isTail
		if isTail {
			isValid = isValid && s.ID+1 == l.NextSegmentID && s.MaxIndex == 0
		}
		if i > 0 {
			isValid = isValid && s.MinIndex == s.BaseIndex && s.BaseIndex == l.Segments[i-1].MaxIndex+1
		}
		if !isValid {
			return fmt.Errorf("its record of the segment %s contradicts the others", segment.FileName(s))
		}
	}
	// A file is created after it is listed, so only older ones can be left over.
	names, err := matchingNames(l.dir, "*"+segmentSuffix)
	if err != nil {
		return err
	}
	for _, name := range names {
		var base, id uint64
		_, err := fmt.Sscanf(name, "%020d-%016x.wal", &base, &id)
		isOlder := err == nil && id+1 < l.NextSegmentID
		isTail := len(l.Segments) > 0 && name == segment.FileName(l.tail())
		if !isOlder && !isTail {
			return fmt.Errorf("it is missing, or does not list the segment %s", name)
		}
	}
	return nil
}

// checkSegment reads a sealed segment, or the tail up to the entry last.
func (l segmentList) checkSegment(s types.SegmentInfo, last uint64, pace Pace) (f frames, err error) {
	needed := last + 1 - min(last+1, s.BaseIndex)
	limit := needed
	isSealed := !s.SealTime.IsZero()
	if isSealed {
		needed, limit = s.MaxIndex+1-s.BaseIndex, math.MaxUint64
	}
	if needed == 0 {
		return f, nil
	}
	err = readDirect(l.path(s), pace, func(r io.Reader) (err error) {
		f, err = readFrames(r, limit)
		return err
	})
	lacksIndex := isSealed && f.indexStart != s.IndexStart
	if err == nil && (f.intact < needed || lacksIndex) {
		err = &Damage{Path: l.path(s), Offset: int64(f.end), Cause: errors.New("a write is missing or does not match its checksum")}
	}
	return f, err
}

// readTail reads a tail whose end is unknown. A crash can tear its last write, or interrupt its
// creation. raft-wal would take any other damage for the end of the log, too.
func (l segmentList) readTail() (f frames, torn *Damage, err error) {
	path := l.path(l.tail())
	b, size, err := readSegment(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return f, nil, asDamage(path, err)
	}
	f, _ = readFrames(bytes.NewReader(b), math.MaxUint64) // Memory has no read errors.
	torn, err = l.checkRest(b, f.end, size)
	return f, torn, err
}

// checkRest judges what follows the intact frames of the tail, which end at an offset.
func (l segmentList) checkRest(b []byte, end, size int) (torn *Damage, err error) {
	rest := b[end:]
	atEnd := func(text string) *Damage {
		return &Damage{Path: l.path(l.tail()), Offset: int64(end), Cause: errors.New(text)}
	}
	switch {
	case hasBatch(rest):
		return nil, atEnd("a write does not match its checksum, and later ones follow")
	case size < int(l.tail().SizeLimit):
		torn = atEnd("it is missing or cut off")
	case len(bytes.TrimLeft(rest, "\x00")) > 0:
		torn = atEnd("its last write does not match its checksum")
	}
	return torn, nil
}

// readWAL checks all files of a WAL.
func readWAL(dir string) (content, error) {
	list, c, err := readSegmentList(dir)
	if err != nil || len(list.Segments) == 0 {
		return c, err
	}
	for _, s := range list.Segments[:len(list.Segments)-1] {
		if _, err := list.checkSegment(s, 0, unpaced); err != nil {
			return c, err
		}
	}
	tail, torn, err := list.readTail()
	if err != nil {
		return c, err
	}
	c.torn = cmp.Or(torn, c.torn)
	head, last := list.Segments[0], list.tail().BaseIndex+tail.intact-1
	switch {
	case head.MinIndex <= last:
		c.first, c.last = head.MinIndex, last
	case head.MinIndex > head.BaseIndex:
		return c, newDamage(list.path(list.tail()), fmt.Errorf("the log begins at index %d, but ends at %d", head.MinIndex, last))
	}
	return c, nil
}
