package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/hashicorp/raft-wal/types"
)

// A scrub finds the damage that would keep the node from starting, while its memory can still
// replace the files. It reads beside the writes, so it may see a page that is being reused, or miss
// a file that was compacted. So a finding counts only if a second look confirms it, during which
// the writes wait.

// scrubChunk is how many entries of raft.db one look covers.
const scrubChunk = 256

// Pace is called with the size of each read of a scrub, and may wait. An error ends the scrub.
type Pace func(bytes int) error

func unpaced(int) error { return nil }

// Scrubber checks and rewrites the files of a running node. Store.Damaged returns its findings.
type Scrubber struct{ s *Store }

// Scrubber returns nil for a store without files. Call it before Raft uses the store. From then on,
// damage to a snapshot or to entries up to the applied index is left to Rewrite, and not OnDamage.
func (s *Store) Scrubber(applied func() uint64) *Scrubber {
	if s.files == nil {
		return nil
	}
	s.findings.applied, s.findings.found = applied, make(chan struct{}, 1)
	return &Scrubber{s}
}

// Found signals that the files have become damaged.
func (c *Scrubber) Found() <-chan struct{} { return c.s.findings.found }

// GiveUp passes an error to the function of OnDamage.
func (c *Scrubber) GiveUp(err error) { c.s.findings.fatal(err) }

// CheckNames checks that the files still exist. It reads none of them.
func (c *Scrubber) CheckNames() {
	f := c.s.files
	f.findings.note(checkExists(filepath.Join(f.dir, identityFile)))
	if newest, ok := c.s.snapshots.newest(); ok {
		path := filepath.Join(f.dir, snapshotsDir, newest.ID)
		c.noteSnapshot(newest.ID, cmp.Or(checkExists(filepath.Join(path, stateFile)), checkExists(filepath.Join(path, descriptionFile))))
	}
	_ = f.betweenWrites(func() error {
		if f.end.file.checkName() != nil {
			_ = f.renewEnd() // Its loss alone is not damage.
		}
		err := f.checkNames()
		list := f.segments()
		for _, s := range list.Segments {
			err = cmp.Or(err, checkExists(list.path(s)))
		}
		return err
	})
}

func checkExists(path string) error {
	_, err := os.Stat(path)
	return asDamage(path, err)
}

// Scrub reads the identity, the newest snapshot and the log. It returns the first error.
func (c *Scrubber) Scrub(pace Pace) error {
	path := filepath.Join(c.s.dir, identityFile)
	_, err := readIdentity(path)
	if err != nil {
		_, err = readIdentity(path) // It may just have been replaced.
	}
	c.s.findings.note(err)
	return cmp.Or(err, c.scrubSnapshot(pace), c.s.files.scrub(pace))
}

func (c *Scrubber) scrubSnapshot(pace Pace) error {
	newest, ok := c.s.snapshots.newest()
	if !ok {
		return nil
	}
	err := checkSnapshot(c.s.dir, newest, pace)
	if ended := pace(0); ended != nil {
		return ended
	}
	c.noteSnapshot(newest.ID, err)
	return err
}

// noteSnapshot ignores a snapshot that a later one has replaced meanwhile.
func (c *Scrubber) noteSnapshot(id string, err error) {
	if newest, _ := c.s.snapshots.newest(); newest.ID == id {
		c.s.findings.note(err)
	}
}

// betweenWrites runs a check while the files do not change, and notes its finding.
func (f *fileLog) betweenWrites(check func() error) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	if f.isClosed || f.isUnsettled {
		return errors.New("the log is closed, or its last write has failed")
	}
	err := check()
	f.findings.note(err)
	return err
}

// segments returns the WAL's list, which is empty with the store boltdb.
func (f *fileLog) segments() segmentList {
	if f.wal == nil {
		return segmentList{}
	}
	return f.wal.files.list
}

func (f *fileLog) scrub(pace Pace) error {
	var list segmentList
	var first, last uint64
	err := f.betweenWrites(func() error {
		list, first, last = f.segments(), f.first, f.last
		return f.checkValues()
	})
	look := func(glance error, confirm func() error) {
		switch err = pace(0); {
		case err != nil || glance == nil:
		case errors.Is(glance, syscall.EIO): // No write causes that, and a bad sector can take seconds.
			err = glance
			f.findings.note(err)
		default:
			err = f.betweenWrites(confirm)
		}
	}
	for i := 0; i < len(list.Segments) && err == nil; i++ {
		_, glance := list.checkSegment(list.Segments[i], last, pace)
		look(glance, func() error { return f.checkListedSegment(list.Segments[i].ID) })
	}
	inBolt := len(list.Segments) == 0
	for from := first; inBolt && from <= last && err == nil; from += scrubChunk {
		look(f.checkChunk(from, pace), func() error { return f.checkChunk(from, unpaced) })
	}
	return err
}

func (f *fileLog) checkListedSegment(id uint64) (err error) {
	list := f.segments()
	if i := slices.IndexFunc(list.Segments, func(s types.SegmentInfo) bool { return s.ID == id }); i >= 0 {
		_, err = list.checkSegment(list.Segments[i], f.last, unpaced)
	}
	return err
}

// readBoltDirect is readBolt from the disk, for a file that cannot be torn since it is open.
func readBoltDirect(path string, from, to uint64, pace Pace, visit func(uint64, boltKey) error) (content, error) {
	file, err := openDirect(path, pace)
	if err != nil {
		return content{}, err
	}
	defer file.Close()
	c, err := readBolt(file, from, to, visit)
	if err == nil && c.torn != nil {
		err = c.torn
	}
	return c, err
}

// checkValues checks the term, the vote, the cluster id and the list of segments.
func (f *fileLog) checkValues() error {
	path := f.bolt.file.path
	c, err := readBoltDirect(path, 0, 0, unpaced, nil)
	if err != nil {
		return err
	}
	b, err := readBallot(c.values)
	if err = cmp.Or(err, f.end.checkBallot(b)); err != nil {
		return newDamage(path, err)
	}
	if f.wal != nil {
		path = f.wal.files.metaPath()
		c, err = readBoltDirect(path, 0, 0, unpaced, nil)
		err = cmp.Or(err, f.wal.files.checkList(c))
	}
	if err == nil && !bytes.Equal(c.values[string(clusterKey)], f.values[string(clusterKey)]) {
		return newDamage(path, errors.New("its cluster id has changed"))
	}
	return err
}

// checkChunk reads the entries of raft.db from an index on, as far as the log still has them.
func (f *fileLog) checkChunk(from uint64, pace Pace) error {
	first, last := f.bounds()
	from, to := max(from, first, 1), min(from+scrubChunk-1, last)
	next := to // The walk goes backward.
	path := filepath.Join(f.dir, boltFile)
	_, err := readBoltDirect(path, from, to, pace, func(index uint64, k boltKey) error {
		if index == next {
			next--
		}
		_, err := k.verifiedEntry(index)
		return err
	})
	if err == nil && next >= from {
		return newDamage(path, fmt.Errorf("log entry %d is missing", next))
	}
	return err
}
