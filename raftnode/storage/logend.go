package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"muster/raftnode/internal/diskhook"
)

// A log that has lost its end looks like a shorter log, so a side file records that end. The record
// must never be ahead of the disk, but may trail it:
//
//   - It is raised after the log's sync and before the acknowledgement, without a sync of its own.
//     So it is exact after a killed process, and may be seconds old after a power cut.
//   - It is lowered with a sync, before the log is truncated.
//
// A record that is missing or torn proves nothing, and is written anew. One that cannot be read may
// be intact, so that is damage.

const logEndFile = "log-end"

// logEnd is that record.
type logEnd struct {
	// Index is how far the log reaches, or the newest snapshot if that is further.
	Index uint64
	// BeforeLastWrite is the Index that remains if the last write to the log is lost.
	BeforeLastWrite uint64
	Term, VotedTerm uint64
}

// readLogEnd returns zeros without a valid record.
func readLogEnd(dir string) (end logEnd, err error) {
	path := filepath.Join(dir, logEndFile)
	b, err := readHead(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return end, asDamage(path, err)
	}
	record, matches := cutChecksum(b[:min(len(b), binary.Size(end)+checksumBytes)])
	if matches {
		_, _ = binary.Decode(record, binary.BigEndian, &end) // A short record leaves zeros.
	}
	return end, nil
}

// checkBallot returns an error if the term or the vote has gone back.
func (end logEnd) checkBallot(b ballot) error {
	if b.term < end.Term || b.votedTerm() < end.VotedTerm {
		return fmt.Errorf("it has the term %d and a vote of term %d, but it had reached %d and %d", b.term, b.votedTerm(), end.Term, end.VotedTerm)
	}
	return nil
}

// endRecord is the open side file.
type endRecord struct {
	logEnd
	file namedFile
	// isEmpty is set until the file has a record. A full disk refuses only that first one, and must
	// not keep the node from starting.
	isEmpty bool
}

// createEndRecord stores a record durably.
func createEndRecord(dir string, end logEnd) (*endRecord, error) {
	file, err := openNamed(filepath.Join(dir, logEndFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("record the end of the log: %w", err)
	}
	r := &endRecord{end, file, file.info.Size() == 0}
	if err := r.lower(end.Index); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return r, nil
}

func (r *endRecord) write() error {
	record, _ := binary.Append(nil, binary.BigEndian, r.logEnd) // never fails for integers
	err := diskhook.At(r.file.path, diskhook.BeforeRecord)
	if err == nil {
		_, err = r.file.WriteAt(withChecksum(record), 0)
	}
	if r.isEmpty {
		r.isEmpty = err != nil
		return nil
	}
	return err
}

// raise records a write that reaches an index.
func (r *endRecord) raise(index uint64) error {
	if index <= r.Index {
		return nil
	}
	r.BeforeLastWrite, r.Index = r.Index, index
	return r.write()
}

// lower returns when the disk records no more than an index.
func (r *endRecord) lower(index uint64) error {
	r.Index = min(r.Index, index)
	r.BeforeLastWrite = min(r.BeforeLastWrite, index)
	if err := errors.Join(r.write(), r.file.Sync()); err != nil {
		return fmt.Errorf("record the end of the log: %w", err)
	}
	return diskhook.At(r.file.path, diskhook.RecordSynced)
}
