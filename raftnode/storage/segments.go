package storage

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/hashicorp/raft-wal/segment"
)

// A segment of raft-wal has a header and then frames, which are aligned to the size of theirs.
const (
	segmentHeader = 32
	frameHeader   = 8 // type (4), and length or, in a commit, the checksum of its batch (4)
)

const segmentSuffix = ".wal"

// maxWALFile is far more than a full segment of 64 MiB with the largest write.
const maxWALFile = 1 << 30

// openInWAL opens a file that is going to be read whole, or copied.
func openInWAL(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxWALFile {
		return nil, fmt.Errorf("%s has %d bytes, which is more than a server writes to one file of its log", path, info.Size())
	}
	return openToRead(path)
}

// walToCopy is a directory whose files are opened with openInWAL.
type walToCopy string

func (dir walToCopy) Open(name string) (fs.File, error) {
	file, err := openInWAL(filepath.Join(string(dir), name))
	if err != nil {
		return nil, err
	}
	return file, nil
}

// readSegment returns a segment without the blocks of zeros at its end, which are most of a new
// one. read is the number of bytes that it could read.
func readSegment(path string) (b []byte, read int, err error) {
	b, read, _, err = readSegmentAround(path, 0)
	return b, read, err
}

// readSegmentAround is readSegment with zeros for some blocks that cannot be read. skippedTo is
// where the last of them ends.
func readSegmentAround(path string, badBlocks int) (b []byte, read, skippedTo int, err error) {
	f, err := openInWAL(path)
	if err != nil {
		return nil, 0, 0, err
	}
	defer f.Close()
	return readAround(f, badBlocks)
}

func readAround(f io.ReaderAt, badBlocks int) (b []byte, read, skippedTo int, err error) {
	block, zeros := make([]byte, 64<<10), make([]byte, 64<<10)
	for err == nil {
		var n int
		if n, err = f.ReadAt(block, int64(read)); !bytes.Equal(block[:n], zeros[:n]) {
			b = append(append(b, make([]byte, read-len(b))...), block[:n]...)
		}
		read += n
		if errors.Is(err, syscall.EIO) && badBlocks > 0 {
			read = read&^(directBlock-1) + directBlock
			badBlocks, skippedTo, err = badBlocks-1, read, nil
		}
	}
	return b, read, skippedTo, exceptEOF(err)
}

// segmentNames returns them in order, for a caller that can do with those that are readable. Each
// begins with the index of its first entry.
func segmentNames(dir string) []string {
	names, _ := matchingNames(dir, "*"+segmentSuffix)
	return names
}

// frames describes a segment up to the first batch that is not intact.
type frames struct {
	entries    []int  // their offsets, including those in that batch
	intact     uint64 // the number of entries before that batch
	end        int    // where that batch begins
	indexStart uint64 // the offset of the index; 0 unless the segment is sealed
}

// readFrames reads the batches of a segment until it has enough entries, or the index.
func readFrames(file io.Reader, enough uint64) (f frames, err error) {
	r, sum := bufio.NewReaderSize(file, 64<<10), crc32.New(castagnoli)
	var header [frameHeader]byte
	var indexStart uint64
	at, length := 0, segmentHeader
	for f.intact < enough && f.indexStart == 0 {
		if err = hashNext(sum, r, length); err == nil {
			_, err = io.ReadFull(r, header[:])
		}
		if err != nil {
			return f, exceptEOF(err)
		}
		at += length + frameHeader
		kind, value := header[0], binary.LittleEndian.Uint32(header[4:])
		switch {
		case kind == segment.FrameCommit && value == sum.Sum32():
			f.intact, f.end, f.indexStart = uint64(len(f.entries)), at, indexStart
			length = 0
			sum.Reset()
			continue
		case kind == segment.FrameEntry:
			f.entries = append(f.entries, at-frameHeader)
		case kind == segment.FrameIndex:
			indexStart = uint64(at)
		default:
			return f, nil
		}
		sum.Write(header[:])
		length = paddedLength(int(value))
	}
	return f, nil
}

// paddedLength returns the space that the content of a frame takes.
func paddedLength(length int) int { return (length + frameHeader - 1) &^ (frameHeader - 1) }

// hashNext adds the next bytes of a reader to a checksum.
func hashNext(sum hash.Hash, r *bufio.Reader, length int) error {
	for length > 0 {
		b, err := r.Peek(min(length, r.Size()))
		if err != nil {
			return err
		}
		sum.Write(b)
		length -= len(b)
		_, _ = r.Discard(len(b)) // They are buffered.
	}
	return nil
}

func exceptEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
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
		var f frames
		_ = readDirect(path, unpaced, func(r io.Reader) (err error) { // as far as it can be read
			f, err = readFrames(r, index-first+1)
			return err
		})
		if index-first < uint64(len(f.entries)) {
			return path, int64(f.entries[index-first])
		}
		return path, int64(f.end)
	}
	return dir, unknownOffset
}
