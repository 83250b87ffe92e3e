package storage

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Raft stores a leader's snapshot, and then reads it back to load it. If that fails, it goes on
// with the log that it had. A snapshot that counted all the same could end a doubt although Raft
// votes by a shorter log. It would also keep out the next leader's snapshot, which may be older.
//
// So a running node lists a received snapshot only when it is loaded, and otherwise removes it.
// After a crash between the two, the next start loads it.

// Receive calls install, in which Raft stores and loads a leader's snapshot up to an index.
func (s *Store) Receive(index uint64, install func()) {
	if isNodeRunning := s.findings.applied != nil; isNodeRunning {
		s.snapshots.expected.Store(index)
		defer s.snapshots.expected.Store(0)
	}
	install()
}

// SnapshotLoaded reports that the state machine takes the state of a snapshot that Raft has opened.
func SnapshotLoaded(r io.ReadCloser) {
	if received, ok := unwrapSnapshot(r).ReadCloser.(*receivedReader); ok {
		received.isLoaded = true
		received.store.add(received.meta)
	}
}

// receivedReader reads a snapshot that is not listed yet.
type receivedReader struct {
	io.ReadCloser
	store    *snapshotStore
	meta     raft.SnapshotMeta
	isLoaded bool
}

func (s *snapshotStore) openReceived(meta raft.SnapshotMeta) (*raft.SnapshotMeta, io.ReadCloser, error) {
	note := func(err error) error {
		err = asDamage(filepath.Join(s.dir, meta.ID, stateFile), err)
		s.files.findings.note(err)
		return err
	}
	_, r, err := s.SnapshotStore.Open(meta.ID)
	if err != nil {
		return nil, nil, errors.Join(note(s.explainFailedOpen(meta, err)), s.discard(meta.ID))
	}
	received := &receivedReader{ReadCloser: &notingReader{ReadCloser: r, note: note}, store: s, meta: meta}
	return &meta, &snapshotReader{received, meta}, nil
}

func (r *receivedReader) Close() error {
	err := r.ReadCloser.Close()
	if r.isLoaded {
		return err
	}
	return errors.Join(err, r.store.discard(r.meta.ID))
}

// discard removes a snapshot that was never listed.
func (s *snapshotStore) discard(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	path := filepath.Join(s.dir, id)
	// The other name keeps a crash from leaving half of it.
	if err := os.Rename(path, path+partialSuffix); err != nil {
		return err
	}
	return s.removePartial()
}
