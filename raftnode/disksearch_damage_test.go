package raftnode_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"muster/raftnode/storage"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// Most bytes of a data directory are payload or unused. So damage aims at the few that steer: the
// headers of pages, the end of a segment, the digits of descriptions, and the stored values.

var steeringBytes = regexp.MustCompile(`(?s)CurrentTerm.{13}|MusterVote.{24}|logs.{8}|": ?\d+|n\d-[0-9a-f]{8}`)

// paths returns the files and directories of a server, the logs several times.
func (r *diskRun) paths(s *diskServer) (all []string) {
	r.must(filepath.WalkDir(s.dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || path == s.dir:
		case strings.HasPrefix(e.Name(), "damaged-"):
			return fs.SkipDir
		case filepath.Ext(path) == ".db":
			all = append(all, path, path, path, path, path)
		case filepath.Ext(path) == ".json":
			all = append(all, path, path)
		default:
			all = append(all, path)
		}
		return err
	}))
	return append(all, slices.Repeat([]string{lastLogFile(s)}, 5)...)
}

// lastLogFile returns the file with the end of the log.
func lastLogFile(s *diskServer) string {
	segments, _ := filepath.Glob(filepath.Join(s.dir, "wal", "*.wal"))
	if len(segments) == 0 {
		return filepath.Join(s.dir, "raft.db")
	}
	return slices.Max(segments)
}

func usedBytes(b []byte) int { return len(bytes.TrimRight(b, "\x00")) }

// damage changes one file of a server in place, or deletes it.
func (r *diskRun) damage(s *diskServer) {
	if r.chance(0.05) {
		r.flipInDescriptions(s, memberFacts)
		return
	}
	if s.kind == storage.WAL && r.chance(0.1) {
		r.flipInSegmentList(s)
		return
	}
	path := oneOf(r.dice, r.paths(s)...)
	b, _ := readWritten(path) // A directory is deleted.
	switch kind := r.below(10); {
	case kind == 0 || len(b) == 0:
		r.note("FAULT %s is deleted", path)
		r.must(os.RemoveAll(path))
	case kind == 1:
		size := oneOf(r.dice, 0, r.aim(b), r.aim(b)&^511)
		r.note("FAULT %s is cut to %d bytes", path, size)
		r.must(os.Truncate(path, int64(size)))
	case kind <= 3:
		block := oneOf(r.dice, 512, 4096)
		at := r.aim(b) &^ (block - 1)
		r.note("FAULT %d bytes of %s at %d become zero", block, path, at)
		r.overwrite(path, at, make([]byte, min(block, len(b)-at)))
	case kind <= 6:
		r.flip(path, b, r.aim(b))
	default:
		r.flipEverywhere(path, b)
	}
}

// aim returns an offset in a file.
func (r *diskRun) aim(b []byte) int {
	used := usedBytes(b)
	pageHeader := r.below(used)&^(os.Getpagesize()-1) + r.below(oneOf(r.dice, 16, 64))
	return min(oneOf(r.dice, r.below(used), pageHeader, max(0, used-1-r.below(300))), len(b)-1)
}

func (r *diskRun) flip(path string, b []byte, at int) {
	bit := byte(1) << r.below(oneOf(r.dice, 3, 8))
	r.note("FAULT the bit %#x of %s flips at %d, after %q", bit, path, at, b[max(0, at-20):at])
	r.overwrite(path, at, []byte{b[at] ^ bit})
}

// flipEverywhere flips a bit in each copy of some steering bytes. In bbolt only one is in use.
func (r *diskRun) flipEverywhere(path string, b []byte) {
	places := steeringBytes.FindAllIndex(b, -1)
	if len(places) == 0 {
		r.flip(path, b, r.aim(b))
		return
	}
	chosen := oneOf(r.dice, places...)
	offset := r.below(chosen[1] - chosen[0])
	for _, place := range places {
		isCopy := filepath.Ext(path) == ".db" && bytes.Equal(b[place[0]:place[1]], b[chosen[0]:chosen[1]])
		if isCopy || place[0] == chosen[0] {
			r.flip(path, b, place[0]+offset)
		}
	}
}

// damageLastWrite flips a bit in the newer meta page of raft.db, or in the last frame of a WAL.
func (r *diskRun) damageLastWrite(s *diskServer) {
	path := oneOf(r.dice, lastLogFile(s), lastLogFile(s), filepath.Join(s.dir, "raft.db"))
	b, err := readWritten(path)
	r.must(err)
	switch {
	case filepath.Ext(path) == ".db":
		r.flip(path, b, newerMetaPage(b)+16+r.below(64))
	case r.chance(0.4):
		r.note("FAULT %s is deleted", path)
		r.must(os.Remove(path))
	default:
		r.flip(path, b, max(0, usedBytes(b)-1-r.below(40)))
	}
}

// cutTail cuts the last segment short and empties log-end. bbolt can only lose its last write.
func (r *diskRun) cutTail(s *diskServer) {
	if s.kind == storage.Bolt {
		r.damageLastWrite(s)
		return
	}
	path := lastLogFile(s)
	b, err := os.ReadFile(path)
	r.must(err)
	used := usedBytes(b)
	size := oneOf(r.dice, r.below(used), r.below(min(used, 2000)), used-r.below(min(used, 3000)))
	r.note("FAULT %s is cut from %d to %d bytes, and log-end is emptied", path, used, size)
	r.must(errors.Join(os.Truncate(path, int64(size)), os.Truncate(filepath.Join(s.dir, "log-end"), 0)))
}

var writeLabel = regexp.MustCompile(`<write \d+>`)

// flipInCoveredEntry damages an entry that the newest snapshot covers, if the log still has it.
// It spares the last write, in which damage looks like a power cut.
func (r *diskRun) flipInCoveredEntry(s *diskServer) {
	covered := min(s.snapshotIndex, s.lastWriteFrom)
	if covered < 2 {
		return
	}
	age := r.below(int(min(covered-1, r.trailingLogs)))
	label := writeLabel.Find(r.committed().UpTo(covered - 1 - uint64(age)).Data)
	if label == nil {
		return
	}
	paths, _ := filepath.Glob(filepath.Join(s.dir, "wal", "*.wal"))
	for _, path := range append(paths, filepath.Join(s.dir, "raft.db")) {
		b, _ := readWritten(path) // A server that has just joined may have none.
		for _, place := range regexp.MustCompile(string(label)).FindAllIndex(b, -1) {
			r.flip(path, b, place[0])
		}
	}
}

// damageOpenMetaPage flips a bit in the newer meta page of a running server's raft.db. A commit
// would now build on the older tree. Other checks notice the loss later, and would hide that.
func (r *diskRun) damageOpenMetaPage(s *diskServer) {
	path := filepath.Join(s.dir, "raft.db")
	b, err := readWritten(path)
	r.must(err)
	r.flip(path, b, newerMetaPage(b)+16+r.below(64))
	b, err = readWritten(path)
	r.must(err)
	r.locked(func() { s.process.damagedMetaPages = b[:2*os.Getpagesize()] })
}

// checkMetaPages is called before a commit. The caller holds run.mu.
func (p *diskProcess) checkMetaPages(path string) {
	if p.damagedMetaPages == nil {
		return
	}
	if now, _ := readWritten(path); bytes.HasPrefix(now, p.damagedMetaPages) {
		p.run.fail("durable", "%s commits to %s although a meta page is damaged", p.name, path)
	}
}

// editTerm stores a term as v1.4.0 does.
func (r *diskRun) editTerm(s *diskServer, edit func(uint64) uint64) {
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(s.dir, "raft.db"), BoltOptions: &bbolt.Options{NoFreelistSync: true}})
	r.must(err)
	term, err := bolt.GetUint64([]byte("CurrentTerm"))
	r.must(errors.Join(err, bolt.SetUint64([]byte("CurrentTerm"), edit(term)), bolt.Close()))
}

// removeChecksums also leaves a stale record of the log's end, which is ahead of the log.
func (r *diskRun) removeChecksums(s *diskServer) {
	r.note("FAULT an old release has used %s", s.dir)
	r.editTerm(s, func(term uint64) uint64 { return term })
	stale := bytes.Repeat([]byte{1}, 32)
	stale = binary.BigEndian.AppendUint32(append(stale, 0), crc32.Checksum(stale, crc32.MakeTable(crc32.Castagnoli)))
	r.must(os.WriteFile(filepath.Join(s.dir, "log-end"), stale, 0o600))
	sums, _ := filepath.Glob(filepath.Join(s.dir, "snapshots", "*", "meta.sum"))
	for _, path := range sums {
		r.must(os.Remove(path))
	}
}

var memberFacts = regexp.MustCompile(`"(ConfigurationIndex|Suffrage)":\d|"ID":"n\d`)

var repeatedFacts = regexp.MustCompile(`"(Index|Term|Suffrage)":\d|"Address":"n\d`)

// damageUnchecked changes what the files of v1.4.0 repeat elsewhere.
func (r *diskRun) damageUnchecked(s *diskServer) {
	path := filepath.Join(s.dir, "raft.db")
	b, err := readWritten(path)
	r.must(err)
	switch r.below(5) {
	case 0:
		r.note("FAULT the term of %s becomes 0", s.name)
		r.editTerm(s, func(uint64) uint64 { return 0 })
	case 1:
		r.note("FAULT the branch pages of %s lose their last child", path)
		for at := 0; at < len(b); at += os.Getpagesize() {
			if kind, count := b[at+8], b[at+10]; kind == 1 && count > 1 {
				r.overwrite(path, at+10, []byte{count - 1})
			}
		}
	case 2:
		r.note("FAULT the log's bucket in %s gets another name", path)
		r.overwrite(path, 0, bytes.ReplaceAll(b, []byte("logs"), []byte("mogs")))
	default:
		r.flipInDescriptions(s, repeatedFacts)
	}
}

// flipInSegmentList changes the last digit of one field, for all segments.
func (r *diskRun) flipInSegmentList(s *diskServer) {
	path := filepath.Join(s.dir, "wal", "wal-meta.db")
	field := oneOf(r.dice, "NextSegmentID", "ID", "BaseIndex", "MinIndex", "MaxIndex", "Codec", "IndexStart")
	r.note("FAULT %s changes in %s", field, path)
	b, err := os.ReadFile(path)
	r.must(err)
	for _, place := range regexp.MustCompile(`"`+field+`":\d+`).FindAllIndex(b, -1) {
		r.overwrite(path, place[1]-1, []byte{b[place[1]-1] ^ 1})
	}
}

// flipInDescriptions flips a bit at the end of a match, in each snapshot.
func (r *diskRun) flipInDescriptions(s *diskServer, facts *regexp.Regexp) {
	descriptions, _ := filepath.Glob(filepath.Join(s.dir, "snapshots", "*[0-9]", "meta.json"))
	for _, path := range descriptions {
		b, _ := os.ReadFile(path)
		if places := facts.FindAllIndex(b, -1); len(places) > 0 {
			r.flip(path, b, oneOf(r.dice, places...)[1]-1)
		}
	}
}

// newerMetaPage returns its offset in a bbolt file.
func newerMetaPage(b []byte) int {
	const transaction = 64
	if second := os.Getpagesize(); binary.NativeEndian.Uint64(b[second+transaction:]) > binary.NativeEndian.Uint64(b[transaction:]) {
		return second
	}
	return 0
}

func (r *diskRun) overwrite(path string, at int, b []byte) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	r.must(err)
	_, err = file.WriteAt(b, int64(at))
	r.must(errors.Join(err, file.Close()))
}

// readWritten returns a file without the hole at the end of raft.db, which has 16 MiB.
func readWritten(path string) ([]byte, error) {
	if filepath.Base(path) != "raft.db" {
		return os.ReadFile(path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var end int64
	for data, err := file.Seek(0, unix.SEEK_DATA); err == nil; data, err = file.Seek(end, unix.SEEK_DATA) {
		end, _ = file.Seek(data, unix.SEEK_HOLE)
	}
	b := make([]byte, end)
	_, err = file.ReadAt(b, 0)
	return b, err
}

// copyFiles copies a directory, and keeps that hole.
func copyFiles(to, from string) error {
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if err != nil || info.IsDir() {
			return errors.Join(err, os.Mkdir(target, 0o700))
		}
		b, err := readWritten(path)
		return errors.Join(err, os.WriteFile(target, b, 0o600), os.Truncate(target, info.Size()))
	})
}
