package fsm

import (
	"fmt"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"

	musterv1 "muster/proto/muster/v1"
)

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
