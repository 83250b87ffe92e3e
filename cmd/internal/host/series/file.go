package series

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
	"slices"
)

// The file is a list of records: a span in little-endian order, and its CRC-32. The checksum starts
// from the spawn order, so the file of another run has no valid record. A damaged record costs only
// its own span. So the file is changed in place, and never synced.

const (
	spanBytes   = 44
	recordBytes = spanBytes + crc32.Size
	// leastKeptMs is the shortest series that is worth a file, and a record on the servers.
	leastKeptMs = 2000
	// maxUnixMs keeps sums of times from overflowing.
	maxUnixMs = 1 << 50
)

// Read returns the series of a run with the valid records of its file.
func Read(order uint64, file io.Reader) *Series {
	s := New(order)
	data, err := io.ReadAll(io.LimitReader(file, maxSpans*recordBytes))
	var lastMs int64
	for record := range slices.Chunk(data, recordBytes) {
		one, isIntact := s.decode(record)
		isInOrder := lastMs <= one.FromMs && one.FromMs < one.UntilMs && one.UntilMs < maxUnixMs
		if isIntact && isInOrder {
			s.spans = append(s.spans, one)
			lastMs = one.UntilMs
		}
	}
	s.damaged = err != nil || len(s.spans)*recordBytes != len(data)
	return s
}

func (s *Series) decode(record []byte) (one span, isIntact bool) {
	if len(record) < recordBytes || binary.LittleEndian.Uint32(record[spanBytes:]) != s.checksum(record) {
		return one, false
	}
	_, err := binary.Decode(record, binary.LittleEndian, &one)
	return one, err == nil
}

func (s *Series) checksum(record []byte) uint32 {
	return crc32.Update(uint32(s.order), crc32.IEEETable, record[:spanBytes])
}

// KeptSince returns the start of the series, or 0 if the series is too short to be worth keeping.
func (s *Series) KeptSince() (unixMs int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.spans) == 0 || s.spans[len(s.spans)-1].UntilMs-s.spans[0].FromMs < leastKeptMs {
		return 0
	}
	return s.spans[0].FromMs
}

// Store brings file up to date, even if it was deleted or a full disk has cut it short. Add does
// not wait for the write. Store must not be called concurrently with itself.
func (s *Series) Store(file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	records, offset := s.takeChanges(info.Size())
	if offset < info.Size() { // first, so that a failed write leaves no outdated record
		if err := file.Truncate(offset); err != nil {
			return err
		}
	}
	_, err = file.WriteAt(records, offset)
	return err
}

// takeChanges returns the records that a file of some size lacks, and counts them as stored.
func (s *Series) takeChanges(size int64) (records []byte, offset int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := min(int64(s.stored), size/recordBytes)
	for _, one := range s.spans[first:] {
		record, _ := binary.Append(nil, binary.LittleEndian, one) // cannot fail: a span has a fixed size
		records = binary.LittleEndian.AppendUint32(append(records, record...), s.checksum(record))
	}
	s.stored = len(s.spans)
	return records, first * recordBytes
}
