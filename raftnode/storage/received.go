package storage

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"muster/raftnode/internal/received"
)

// Raft stores a leader's snapshot, and then reads it back to load it. If that fails, it goes on
// with the log that it had. A snapshot that counted all the same could end a doubt although Raft
// votes by a shorter log. It would also keep out the next leader's snapshot, which may be older.
//
// So a running node lists a received snapshot only when it is loaded, and otherwise removes it.
// After a crash between the two, the next start loads it.

var (
	_ received.Store  = (*snapshotStore)(nil)
	_ received.Reader = (*snapshotReader)(nil)
)

func (s *snapshotStore) Receive(index uint64, install func()) {
	isNodeRunning := s.files != nil && s.files.findings.applied != nil
	if isNodeRunning {
		s.expected.Store(index)
		defer s.expected.Store(0)
	}
	install()
}

func (r *snapshotReader) MarkLoaded() {
	if unlisted, ok := r.ReadCloser.(*receivedReader); ok {
		unlisted.isLoaded = true
		unlisted.store.add(unlisted.meta)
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
	unlisted := &receivedReader{ReadCloser: &notingReader{ReadCloser: r, note: note}, store: s, meta: meta}
	return &meta, &snapshotReader{unlisted, meta}, nil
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
