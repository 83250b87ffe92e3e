package fsm

import (
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Which files can be restored. The leader checks a file before it proposes the first chunk, and
// `muster state verify` runs the same check without a cluster. Apply reaches nothing in this file:
// under every version of the rules, it stages a file of any size.
//
// The size limit must exceed the states that the rules accept, or one user's jobs could make every
// backup useless. TestMaxRestoreBytes_CoversTheState adds up the tables. Members and their events
// have no useful fixed bound, so a save also reports a file that exceeds the limit.

// MaxRestoreBytes limits the size of a state file that a leader restores. Later releases may
// raise it.
const MaxRestoreBytes int64 = 32 << 30

// CheckRestore reads all records, and returns the error with which a restore would refuse them,
// whatever the cluster's state is. It calls visit with each loaded record, and stops reading after
// maxBytes. Unlike Decode, it does not keep environments in memory.
func (f *FileReader) CheckRestore(maxBytes int64, visit func(body []byte) error) error {
	c := newChunkReader(MachineVersion)
	c.loader.omitsCiphertexts = true
	for {
		body, err := f.Next()
		switch {
		case err != nil && err != io.EOF:
			return err
		case f.next > maxBytes:
			return fmt.Errorf("%w: too large: at most %d MiB can be restored; use an earlier backup",
				ErrStateFile, maxBytes>>20)
		case err == io.EOF:
			c.sum = f.sum
			_, err := c.finish(f.header, f.trailer)
			return err
		}
		if err := c.loader.add(body); err != nil {
			return err
		}
		if err := visit(body); err != nil {
			return err
		}
	}
}

// CheckRestoreHeader returns an error if even a new cluster would refuse to begin a restore with
// the file's header, whatever its wall clock shows.
func (f *FileReader) CheckRestoreHeader() error {
	fitsRequest := proto.Size(&musterv1.RestoreBegin{Header: f.header}) <= MaxRequest
	if !fitsRequest || f.header.Number > New().maxRestorableNumber(maxSeed) {
		return fmt.Errorf("%w: the header or its number is too large: the file was altered; use another backup",
			ErrStateFile)
	}
	return nil
}
