package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	snapshotsDir = "snapshots"
	// keptSnapshots: with two, a node whose newest snapshot is damaged keeps its state.
	keptSnapshots = 2
	// partialSuffix is how Raft ends the name of a snapshot's directory until it is complete.
	partialSuffix = ".tmp"
	// stateFile is what Raft calls the large file of a snapshot.
	stateFile = "state.bin"
)

// snapshotStore extends Raft's own store: it removes incomplete snapshots, knows how far the newest
// one reaches, and gives readers the index of a snapshot.
type snapshotStore struct {
	raft.SnapshotStore
	index atomic.Uint64 // of the newest snapshot
	bytes atomic.Int64  // its size

	log      raft.LogStore
	fence    *Fence      // nil before the node starts
	onDamage func(error) // may be nil

	dir     string // of the snapshots; empty: in memory
	mu      sync.Mutex
	writing map[string]struct{} // ids of the snapshots in progress
}

func openSnapshots(dir string) (*snapshotStore, error) {
	path := filepath.Join(dir, snapshotsDir)
	if err := removePartial(path, nil); err != nil {
		return nil, err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, hclog.NewNullLogger())
	if err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, err)
	}
	return &snapshotStore{SnapshotStore: files, dir: path, writing: map[string]struct{}{}}, nil
}

// removePartial deletes snapshots that a crash or a full disk has left incomplete, except those in
// progress. Raft only logs a warning about them.
func removePartial(dir string, writing map[string]struct{}) error {
	entries, err := os.ReadDir(dir)
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read snapshots: %w", err)
	}
	for _, e := range entries {
		id, partial := strings.CutSuffix(e.Name(), partialSuffix)
		if _, inProgress := writing[id]; !partial || inProgress {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("remove an incomplete snapshot: %w", err)
		}
	}
	return nil
}

// List returns the complete snapshots, newest first.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.SnapshotStore.List()
	for _, m := range metas {
		s.completed(m.Index, m.Size)
	}
	return metas, err
}

// Create begins a snapshot. It fails while the log refuses writes: a follower could not store the
// entries after the snapshot, so its leader would send one snapshot after the other without a
// pause.
func (s *snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := s.fence.refusal(); err != nil {
		return nil, fmt.Errorf("no snapshot while the disk refuses writes: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sink, err := s.SnapshotStore.Create(v, index, term, c, cIndex, t)
	if err != nil {
		return nil, errors.Join(err, s.removePartial())
	}
	w := &snapshotSink{SnapshotSink: sink, store: s, index: index}
	if s.dir != "" {
		s.writing[sink.ID()] = struct{}{}
		w.file, _ = os.OpenFile(filepath.Join(s.dir, sink.ID()+partialSuffix, stateFile), os.O_WRONLY, 0)
	}
	return w, nil
}

// removePartial is called with mu held.
func (s *snapshotStore) removePartial() error {
	if s.dir == "" {
		return nil
	}
	return removePartial(s.dir, s.writing)
}

// Open returns a snapshot whose reader SnapshotIndex recognizes.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		s.reportDamage(id, err)
		return nil, nil, err
	}
	// If the state machine refuses the newest snapshot, Raft tries an older one and panics at a gap.
	if first, _ := s.log.FirstIndex(); meta.Index < s.index.Load() && (first == 0 || first > meta.Index+1) {
		return nil, nil, errors.Join(fmt.Errorf("the log no longer has the entries after snapshot %s", id), r.Close())
	}
	return meta, &snapshotReader{r, meta.Index}, nil
}

// completed records a complete snapshot, if it is the newest.
func (s *snapshotStore) completed(index uint64, bytes int64) {
	for old := s.index.Load(); old < index; old = s.index.Load() {
		if s.index.CompareAndSwap(old, index) {
			s.bytes.Store(bytes)
		}
	}
}

// snapshotSink is a snapshot in progress.
type snapshotSink struct {
	raft.SnapshotSink
	store *snapshotStore
	index uint64
	bytes int64
	// file is a second handle of the state file, to free its space. Raft leaks its own after an error.
	file *os.File
}

func (s *snapshotSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	s.bytes += int64(n)
	return n, err
}

func (s *snapshotSink) Close() error {
	err := s.end(s.SnapshotSink.Close())
	if err == nil {
		s.store.completed(s.index, s.bytes)
	}
	return err
}

func (s *snapshotSink) Cancel() error { return s.end(s.SnapshotSink.Cancel()) }

// end releases what the snapshot used. If it failed, that includes its disk space.
func (s *snapshotSink) end(err error) error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	delete(s.store.writing, s.ID())
	if err != nil {
		err = errors.Join(err, s.store.removePartial())
	}
	// Close can fail after its rename. That would leave an emptied snapshot as the newest one.
	if err != nil && s.store.dir != "" {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.store.dir, s.ID())))
	}
	if s.file != nil {
		if err != nil {
			_ = s.file.Truncate(0)
		}
		_ = s.file.Close()
		s.file = nil
	}
	return err
}

// snapshotReader carries the index of a snapshot, which Raft does not pass to the state machine.
type snapshotReader struct {
	io.ReadCloser
	index uint64
}

// SnapshotIndex returns the index of a snapshot that Raft has opened; 0 for any other reader.
func SnapshotIndex(r io.ReadCloser) uint64 {
	for {
		switch s := r.(type) {
		case *snapshotReader:
			return s.index
		case raft.ReadCloserWrapper:
			r = s.WrappedReadCloser()
		default:
			return 0
		}
	}
}
