package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
)

// A segment of raft-wal has a header and then frames, which are aligned to the size of theirs.
const (
	segmentHeader = 32
	frameHeader   = 8 // type (4), and length or, in a commit, the checksum of its batch (4)
)

// checkWAL finds damage within the last segment. raft-wal would take it for the end of the log, and
// silently drop the entries after it.
func checkWAL(dir string) error {
	names := segmentNames(dir)
	if err := checkBolt(filepath.Join(dir, metadb.FileName)); err != nil || len(names) == 0 {
		return err
	}
	path := filepath.Join(dir, names[len(names)-1])
	b, read, err := readSegment(path)
	if errors.Is(err, syscall.EIO) {
		return &Damage{Path: path, Offset: int64(read), Cause: err}
	} else if err != nil {
		return err
	}
	if _, end := readFrames(b); hasBatch(b[end:]) { // a crash tears the last batch only
		return &Damage{Path: path, Offset: int64(end), Cause: errors.New("a write does not match its checksum, and later ones follow")}
	}
	return nil
}

// readSegment returns a segment without the blocks of zeros at its end, which are most of a new
// one. read is the number of bytes that it could read.
func readSegment(path string) (b []byte, read int, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	block, zeros := make([]byte, 64<<10), make([]byte, 64<<10)
	for err == nil {
		var n int
		if n, err = io.ReadFull(f, block); !bytes.Equal(block[:n], zeros[:n]) {
			b = append(append(b, make([]byte, read-len(b))...), block[:n]...)
		}
		read += n
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return b, read, err
}

// segmentNames returns them in order. Each begins with the index of its first entry.
func segmentNames(dir string) []string {
	names, _ := fs.Glob(os.DirFS(dir), "*.wal") // fails only for a malformed pattern
	return names
}

// readFrames returns the offsets of a segment's entries, up to and including the first batch that
// is not intact. end is where that batch begins.
func readFrames(b []byte) (entries []int, end int) {
	for at := segmentHeader; at+frameHeader <= len(b); at += frameHeader {
		switch kind, value := b[at], binary.LittleEndian.Uint32(b[at+4:]); {
		case kind == segment.FrameCommit && value == crc32.Checksum(b[end:at], castagnoli):
			end = at + frameHeader
		case kind == segment.FrameEntry:
			entries = append(entries, at)
			fallthrough
		case kind == segment.FrameIndex:
			at += (int(value) + frameHeader - 1) &^ (frameHeader - 1)
		default:
			return entries, end
		}
	}
	return entries, end
}

// hasBatch reports whether b contains a commit that is followed by an intact batch.
func hasBatch(b []byte) bool {
	commit := []byte{segment.FrameCommit, 0, 0, 0}
	for at, start := 0, 0; ; at += len(commit) {
		next := bytes.Index(b[at:], commit)
		if at += next; next < 0 || at+frameHeader > len(b) {
			return false
		}
		if at%frameHeader != 0 {
			continue
		}
		if start > 0 && start < at && binary.LittleEndian.Uint32(b[at+4:]) == crc32.Checksum(b[start:at], castagnoli) {
			return true
		}
		start = at + frameHeader
	}
}

// locateInWAL returns the segment of a log entry, and its offset or that of damage before it.
func locateInWAL(dir string, index uint64) (path string, offset int64) {
	for _, name := range slices.Backward(segmentNames(dir)) {
		prefix, _, _ := strings.Cut(name, "-")
		first, err := strconv.ParseUint(prefix, 10, 64)
		if err != nil || first > index {
			continue
		}
		path = filepath.Join(dir, name)
		b, _ := os.ReadFile(path) // as far as it can be read
		entries, end := readFrames(b)
		if index-first < uint64(len(entries)) {
			return path, int64(entries[index-first])
		}
		return path, int64(end)
	}
	return dir, unknownOffset
}
