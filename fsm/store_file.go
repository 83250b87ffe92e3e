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

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A state file starts with fileMagic. Frames {length, CRC-32C, body} follow: the header, the
// records in order of their keys, an end mark (a frame of length 0), and the trailer. Lengths are
// bounded, so a damaged or hostile file takes no more memory than its size.
const (
	fileMagic  = "MUSTER01"
	fileFormat = 1
	maxRecord  = 256 << 10 // twice the limit of a record, so that the limit can grow without a new format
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

func (s *recordSum) add(body []byte) {
	binary.LittleEndian.PutUint32(s.length[:], uint32(len(body)))
	s.sum.Write(s.length[:])
	s.sum.Write(body)
	s.count++
}

func (s *recordSum) trailer() *musterv1.SnapshotTrailer {
	return &musterv1.SnapshotTrailer{Count: s.count, Sum: s.sum.Sum(nil)}
}

func (s *recordSum) check(t *musterv1.SnapshotTrailer) error {
	if t.GetCount() != s.count || !bytes.Equal(t.GetSum(), s.sum.Sum(nil)) {
		return fmt.Errorf("%w: the trailer states %d records, there are %d, or their checksum differs: the file was altered", ErrStateFile, t.GetCount(), s.count)
	}
	return nil
}

// fileWriter writes a state file and keeps the first error.
type fileWriter struct {
	w    *bufio.Writer
	n    int64
	err  error
	buf  []byte
	head [8]byte // of a frame; a local variable would escape to the heap
	sum  recordSum
}

func (w *fileWriter) raw(b []byte) {
	if w.err != nil {
		return
	}
	n, err := w.w.Write(b)
	w.n, w.err = w.n+int64(n), err
}

func (w *fileWriter) frame(m proto.Message) {
	if w.err != nil {
		return
	}
	if w.buf, w.err = deterministic.MarshalAppend(w.buf[:0], m); w.err == nil {
		w.body()
	}
}

// body writes buf as a frame.
func (w *fileWriter) body() {
	if w.err == nil && len(w.buf) > maxRecord {
		w.err = fmt.Errorf("a record of %d bytes: at most %d", len(w.buf), maxRecord)
	}
	binary.LittleEndian.PutUint32(w.head[:], uint32(len(w.buf)))
	binary.LittleEndian.PutUint32(w.head[4:], crc32.Checksum(w.buf, castagnoli))
	w.raw(w.head[:])
	w.raw(w.buf)
}

func (w *fileWriter) record(r *musterv1.Record) {
	w.frame(r)
	w.sum.add(w.buf)
}

func (w *fileWriter) member(rec *record, lastReportNs int64, field kind) {
	w.buf = appendMember(w.buf[:0], rec, lastReportNs, field)
	w.body()
	w.sum.add(w.buf)
}

// FileReader reads a state file record by record and verifies its checksums. Use it from one
// goroutine.
type FileReader struct {
	r            *bufio.Reader
	header       *musterv1.SnapshotHeader
	trailer      *musterv1.SnapshotTrailer
	sum          recordSum
	offset, next int64 // of the last frame, and of the one after it
}

// NewFileReader reads the header.
func NewFileReader(r io.Reader) (*FileReader, error) {
	f := &FileReader{r: bufio.NewReaderSize(r, 32<<10), sum: newRecordSum(), next: int64(len(fileMagic))}
	magic := make([]byte, len(fileMagic))
	if _, err := io.ReadFull(f.r, magic); err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, err)
	}
	if string(magic) != fileMagic {
		return nil, fmt.Errorf("%w: does not begin with %q: this is no state file", ErrStateFile, fileMagic)
	}
	f.header = &musterv1.SnapshotHeader{}
	if err := f.message("header", f.header); err != nil {
		return nil, err
	}
	if f.header.Format != fileFormat {
		return nil, fmt.Errorf("%w: format %d, this binary reads %d: use a newer one", ErrStateFile, f.header.Format, fileFormat)
	}
	return f, nil
}

// Header returns the header of the file.
func (f *FileReader) Header() *musterv1.SnapshotHeader { return f.header }

// Offset returns where the frame begins that was read last, or that could not be read.
func (f *FileReader) Offset() int64 { return f.offset }

// Trailer returns the trailer of the file. It is nil until Next has returned io.EOF.
func (f *FileReader) Trailer() *musterv1.SnapshotTrailer { return f.trailer }

// Next returns the body of the next record, which is valid until the next call. It returns io.EOF
// after the last record if the file is complete.
func (f *FileReader) Next() ([]byte, error) {
	if f.trailer != nil {
		return nil, io.EOF
	}
	body, err := f.frame()
	if err != nil {
		return nil, err
	}
	if len(body) > 0 {
		f.sum.add(body)
		return body, nil
	}
	t := &musterv1.SnapshotTrailer{}
	if err := f.message("trailer", t); err != nil {
		return nil, err
	}
	if err := f.sum.check(t); err != nil {
		return nil, err
	}
	if _, err := f.r.ReadByte(); err != io.EOF {
		return nil, fmt.Errorf("%w: data after its end", ErrStateFile)
	}
	f.trailer = t
	return nil, io.EOF
}

// message reads a frame into m.
func (f *FileReader) message(name string, m proto.Message) error {
	body, err := f.frame()
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(body, m); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrStateFile, name, err)
	}
	return nil
}

func (f *FileReader) frame() ([]byte, error) {
	f.offset = f.next
	var head [8]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, noEOF(err))
	}
	n := binary.LittleEndian.Uint32(head[:])
	if n > maxRecord {
		return nil, fmt.Errorf("%w: a record claims %d bytes, at most %d: the file was altered", ErrStateFile, n, maxRecord)
	}
	f.next += int64(len(head)) + int64(n)
	body := make([]byte, n)
	if _, err := io.ReadFull(f.r, body); err != nil {
		return nil, fmt.Errorf("%w: cut off: %w", ErrStateFile, noEOF(err))
	}
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return nil, fmt.Errorf("%w: a record does not match its checksum: the file was altered", ErrStateFile)
	}
	return body, nil
}

// noEOF returns an error that Next's callers cannot mistake for the end of the file.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// A restore sends a state file through the log in chunks of packed records. Most records are
// members, which have much in common, so packing saves most of what each node has to write and
// sync. All versions of the compression library unpack a chunk to the same bytes.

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

// splitRecords appends the records in all to records. They share memory with all. ok is false if a
// record is cut off.
func splitRecords(records [][]byte, all []byte) (_ [][]byte, ok bool) {
	for len(all) > 0 {
		r, n := protowire.ConsumeBytes(all)
		if n < 0 {
			return nil, false
		}
		records, all = append(records, r), all[n:]
	}
	return records, true
}

// unpacker unpacks chunks. Each call reuses the memory of the previous result.
type unpacker struct {
	all     []byte
	records [][]byte
}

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
	if records, ok = splitRecords(u.records[:0], all); ok {
		u.records = records
	}
	return records, ok
}

// chunkReader builds a State from a file in chunks. Its errors wrap ErrStateFile; after one, drop
// the reader.
type chunkReader struct {
	sum      recordSum
	loader   *loader
	unpacker unpacker
}

func newChunkReader(knows uint32) *chunkReader {
	c := &chunkReader{sum: newRecordSum(), loader: newLoader(knows)}
	c.loader.restoring = true
	return c
}

// add loads the next chunk. An empty one checks another part of what was loaded.
func (c *chunkReader) add(packed []byte) error {
	records, ok := c.unpacker.unpack(packed)
	if !ok {
		return fmt.Errorf("%w: a chunk cannot be unpacked: send the file again", ErrStateFile)
	}
	if len(records) == 0 {
		c.loader.check()
	}
	for _, body := range records {
		if err := c.loader.add(body); err != nil {
			return err
		}
		c.sum.add(body)
	}
	return nil
}

// finish checks the rest and returns the state of the file.
func (c *chunkReader) finish(h *musterv1.SnapshotHeader, t *musterv1.SnapshotTrailer) (*State, error) {
	if err := c.sum.check(t); err != nil {
		return nil, err
	}
	file, err := c.loader.finish()
	if err != nil {
		return nil, err
	}
	if file.core.Epoch == 0 || file.core.Epoch != h.GetEpoch() || file.core.Number != h.GetNumber() ||
		file.core.ClusterId != h.GetClusterId() || string(file.digest[:]) != string(h.GetDigest()) {
		return nil, fmt.Errorf("%w: the header does not match the records", ErrStateFile)
	}
	return file, nil
}

// CheckChunks returns the error with which a restore would refuse a file of these chunks, whatever
// the present state is.
func CheckChunks(h *musterv1.SnapshotHeader, chunks [][]byte, t *musterv1.SnapshotTrailer) error {
	c := newChunkReader(MachineVersion)
	for _, packed := range chunks {
		if err := c.add(packed); err != nil {
			return err
		}
	}
	_, err := c.finish(h, t)
	return err
}
