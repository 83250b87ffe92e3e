package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A state file holds a whole State. Raft snapshots and saved states have the same format:
//
//	fileMagic
//	frame: SnapshotHeader     the format, and which state of which cluster this is
//	frame: Record             one for each record, in the order of recordKey
//	frame without a body      the end mark
//	frame: SnapshotTrailer    the number of records, and a SHA-256 over all of them
//
// A frame has the length of its body, the CRC-32C of its body, and the body. Both numbers have four
// bytes, little endian. The CRC detects a damaged frame, and the trailer detects a missing, added
// or altered record. Lengths are bounded, so a damaged or hostile file takes no more memory than
// its size.
//
// This file reads and writes frames, and does not interpret records. store_snapshot.go writes the
// records of a state, and store_load.go loads them. A restore sends the records through the log in
// chunks, whose format is at the end of this file.

const (
	fileMagic  = "MUSTER01"
	fileFormat = 1

	frameHeadBytes = 8 // the length and the CRC
	// maxRecord limits the body of a frame, in bytes. It is twice MaxRequest, since a record may hold
	// a whole request and what the state adds to it. The margin also lets the bounds of records grow
	// without a new format.
	maxRecord = 256 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrStateFile is wrapped by every error about the content of a state file.
var ErrStateFile = errors.New("state file")

// recordSum is the count and checksum of the records in a file, which its trailer states.
type recordSum struct {
	count  uint64
	sum    hash.Hash
	length [4]byte // a local variable would escape to the heap
}

func newRecordSum() recordSum { return recordSum{sum: sha256.New()} }

// add counts a record, and hashes its length and its body.
func (s *recordSum) add(body []byte) {
	binary.LittleEndian.PutUint32(s.length[:], uint32(len(body)))
	s.sum.Write(s.length[:])
	s.sum.Write(body)
	s.count++
}

func (s *recordSum) trailer() *musterv1.SnapshotTrailer {
	return &musterv1.SnapshotTrailer{Count: s.count, Sum: s.sum.Sum(nil)}
}

// check returns an error unless a trailer matches the records that were added.
func (s *recordSum) check(t *musterv1.SnapshotTrailer) error {
	if t.GetCount() != s.count || !bytes.Equal(t.GetSum(), s.sum.Sum(nil)) {
		return fmt.Errorf("%w: the trailer states %d records, there are %d, or their checksum differs: the file was altered",
			ErrStateFile, t.GetCount(), s.count)
	}
	return nil
}

// fileWriter writes a state file: call begin, write each record, and call end. It keeps the first
// error, and writes nothing after that.
type fileWriter struct {
	w    *bufio.Writer
	n    int64 // bytes written
	err  error
	buf  []byte               // body of the present frame
	head [frameHeadBytes]byte // of that frame; a local variable would escape to the heap
	sum  recordSum
}

// begin writes all that precedes the records.
func (w *fileWriter) begin(header *musterv1.SnapshotHeader) {
	w.writeBytes([]byte(fileMagic))
	w.writeMessage(header)
}

// record writes the next record.
func (w *fileWriter) record(r *musterv1.Record) {
	w.writeMessage(r)
	w.sum.add(w.buf)
}

// member writes a member as the next record, whose kind is procKind or detachedKind.
func (w *fileWriter) member(rec *record, lastReportNs int64, field recordKind) {
	w.buf = appendMember(w.buf[:0], rec, lastReportNs, field)
	w.writeFrame()
	w.sum.add(w.buf)
}

// end writes the end mark and the trailer. The caller flushes w.w.
func (w *fileWriter) end() {
	w.writeBytes(make([]byte, frameHeadBytes)) // length 0, CRC 0
	w.writeMessage(w.sum.trailer())
}

// writeMessage encodes m into buf, and writes it as a frame.
func (w *fileWriter) writeMessage(m proto.Message) {
	if w.err != nil {
		return
	}
	w.buf, w.err = deterministic.MarshalAppend(w.buf[:0], m)
	if w.err == nil {
		w.writeFrame()
	}
}

// writeFrame writes buf as a frame.
func (w *fileWriter) writeFrame() {
	if w.err == nil && len(w.buf) > maxRecord {
		w.err = fmt.Errorf("a record of %d bytes: at most %d", len(w.buf), maxRecord)
	}
	binary.LittleEndian.PutUint32(w.head[:], uint32(len(w.buf)))
	binary.LittleEndian.PutUint32(w.head[4:], crc32.Checksum(w.buf, castagnoli))
	w.writeBytes(w.head[:])
	w.writeBytes(w.buf)
}

func (w *fileWriter) writeBytes(b []byte) {
	if w.err != nil {
		return
	}
	n, err := w.w.Write(b)
	w.n += int64(n)
	w.err = err
}

// FileReader reads a state file record by record and verifies its checksums. Use it from one
// goroutine.
type FileReader struct {
	r            *bufio.Reader
	header       *musterv1.SnapshotHeader
	trailer      *musterv1.SnapshotTrailer
	sum          recordSum
	offset, next int64 // where the last frame and the next frame begin
	// buffer takes the body of every frame. If it is nil, each body gets its own memory, since a
	// caller outside this package may keep the body. A slice would make FileReader incomparable,
	// and released programs may compare it.
	buffer *[]byte
}

// NewFileReader reads a state file up to its first record. It refuses a format that this binary
// does not know.
func NewFileReader(r io.Reader) (*FileReader, error) {
	f := &FileReader{r: bufio.NewReaderSize(r, 32<<10), sum: newRecordSum(), next: int64(len(fileMagic))}
	magic := make([]byte, len(fileMagic))
	_, err := io.ReadFull(f.r, magic)
	isShort := err == io.EOF || err == io.ErrUnexpectedEOF // then the magic does not match
	if err != nil && !isShort {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, err)
	}
	if string(magic) != fileMagic {
		return nil, fmt.Errorf("%w: does not begin with %q: this is no state file", ErrStateFile, fileMagic)
	}
	f.header = &musterv1.SnapshotHeader{}
	if err := f.readMessage("header", f.header); err != nil {
		return nil, err
	}
	if f.header.Format != fileFormat {
		return nil, fmt.Errorf("%w: format %d, this binary reads %d: use a newer one",
			ErrStateFile, f.header.Format, fileFormat)
	}
	return f, nil
}

// Header returns the header of the file.
func (f *FileReader) Header() *musterv1.SnapshotHeader { return f.header }

// Offset returns the offset of the frame that was read last, or that could not be read.
func (f *FileReader) Offset() int64 { return f.offset }

// Trailer returns the trailer of the file. It is nil until Next has returned io.EOF.
func (f *FileReader) Trailer() *musterv1.SnapshotTrailer { return f.trailer }

// Next returns the body of the next record, which is valid until the next call. It returns io.EOF
// after the last record if the file is complete.
func (f *FileReader) Next() ([]byte, error) {
	if f.trailer != nil {
		return nil, io.EOF
	}
	body, err := f.readFrame()
	if err != nil {
		return nil, err
	}
	if len(body) > 0 {
		f.sum.add(body)
		return body, nil
	}
	if err := f.readTrailer(); err != nil {
		return nil, err
	}
	return nil, io.EOF
}

// readTrailer reads the frame after the end mark. The trailer must match the records, and must be
// the end of the file.
func (f *FileReader) readTrailer() error {
	t := &musterv1.SnapshotTrailer{}
	if err := f.readMessage("trailer", t); err != nil {
		return err
	}
	if err := f.sum.check(t); err != nil {
		return err
	}
	if _, err := f.r.ReadByte(); err != io.EOF {
		return fmt.Errorf("%w: data after its end", ErrStateFile)
	}
	f.trailer = t
	return nil
}

// readMessage decodes the next frame into m. An error calls the frame by name.
func (f *FileReader) readMessage(name string, m proto.Message) error {
	body, err := f.readFrame()
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(body, m); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrStateFile, name, err)
	}
	return nil
}

// readFrame returns the body of the next frame, after it has verified the CRC.
func (f *FileReader) readFrame() ([]byte, error) {
	f.offset = f.next
	var head [frameHeadBytes]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, noEOF(err))
	}
	n := binary.LittleEndian.Uint32(head[:])
	if n > maxRecord {
		return nil, fmt.Errorf("%w: a record claims %d bytes, at most %d: the file was altered",
			ErrStateFile, n, maxRecord)
	}
	f.next += int64(len(head)) + int64(n)
	body := f.allocate(int(n))
	if _, err := io.ReadFull(f.r, body); err != nil {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, noEOF(err))
	}
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return nil, fmt.Errorf("%w: a record does not match its checksum: the file was altered", ErrStateFile)
	}
	return body, nil
}

// allocate returns the memory for the body of a frame.
func (f *FileReader) allocate(size int) []byte {
	if f.buffer == nil {
		return make([]byte, size)
	}
	*f.buffer = slices.Grow((*f.buffer)[:0], size)[:size]
	return *f.buffer
}

// noEOF replaces io.EOF, which the callers of Next would mistake for the end of a complete file.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// A chunk of a restore consists of whole records. Each follows its length as a varint, and all are
// packed into one S2 block. Most records are members, which have much in common, so packing saves
// most of the bytes that each node has to write and sync. All versions of the compression library
// unpack a chunk to the same bytes.

// maxUnpacked limits the unpacked size of a chunk, in bytes: one record of maxRecord bytes and its
// length.
const maxUnpacked = maxRecord + 3

// AppendRecord appends a record of a state file to b, for PackRecords.
func AppendRecord(b, record []byte) []byte { return protowire.AppendBytes(b, record) }

// RecordSize returns the number of bytes that AppendRecord appends.
func RecordSize(record []byte) int { return protowire.SizeBytes(len(record)) }

// PackRecords packs records that AppendRecord has put together into a chunk. A restore refuses a
// chunk of more than 256 KiB of records, unless it is a single record.
func PackRecords(all []byte) []byte {
	if len(all) == 0 {
		return nil
	}
	return s2.Encode(nil, all)
}

// unpacker unpacks chunks. Each call reuses the memory of the previous result.
type unpacker struct {
	all     []byte
	records [][]byte
}

// unpack returns the records of a chunk. ok is false if the chunk is malformed or too large.
func (u *unpacker) unpack(packed []byte) (records [][]byte, ok bool) {
	if len(packed) == 0 {
		return nil, true
	}
	if n, err := s2.DecodedLen(packed); err != nil || n > maxUnpacked {
		return nil, false
	}
	all, err := s2.Decode(u.all[:cap(u.all)], packed)
	if err != nil {
		return nil, false
	}
	u.all = all
	records, ok = splitRecords(u.records[:0], all)
	if ok {
		u.records = records
	}
	return records, ok
}

// splitRecords undoes AppendRecord, and appends the results to records. They share memory with all.
// ok is false if a record is cut off.
func splitRecords(records [][]byte, all []byte) (_ [][]byte, ok bool) {
	for len(all) > 0 {
		r, n := protowire.ConsumeBytes(all)
		if n < 0 {
			return nil, false
		}
		records = append(records, r)
		all = all[n:]
	}
	return records, true
}
