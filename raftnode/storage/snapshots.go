package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/raftnode/internal/diskhook"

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
// one reaches, and gives readers the index of a snapshot. It lists and removes the snapshots of a
// data directory itself, since Raft would do both by descriptions that it has not checked.
type snapshotStore struct {
	raft.SnapshotStore
	index atomic.Uint64 // of the newest snapshot
	bytes atomic.Int64  // its size

	log   raft.LogStore
	fence *Fence   // nil before the node starts
	files *fileLog // nil in memory

	dir          string // of the snapshots; empty: in memory
	mu           sync.Mutex
	writing      map[string]struct{} // ids of the snapshots in progress
	createdIndex uint64              // of the last one that has begun
	createdAt    time.Time
	// listed has the complete snapshots in dir, newest first. It is replaced with mu held.
	listed atomic.Pointer[[]raft.SnapshotMeta]

	expected atomic.Uint64 // the index of a snapshot that a leader is sending, or 0
	received sync.Map      // the descriptions of such snapshots by id, until Raft opens them
}

func openSnapshots(dir string) (*snapshotStore, error) {
	path := filepath.Join(dir, snapshotsDir)
	if err := removePartial(path, nil); err != nil {
		return nil, err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, math.MaxInt, hclog.NewNullLogger())
	if err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, err)
	}
	s := &snapshotStore{SnapshotStore: files, dir: path, writing: map[string]struct{}{}}
	sound, err := describeSnapshots(dir)
	if err != nil {
		return nil, err
	}
	s.listed.Store(&sound)
	for _, m := range sound {
		addChecksum(dir, m)
		s.completed(m.Index, m.Size)
	}
	return s, nil
}

func (s *snapshotStore) newest() (meta raft.SnapshotMeta, ok bool) {
	if listed := *s.listed.Load(); len(listed) > 0 {
		return listed[0], true
	}
	return meta, false
}

func (s *snapshotStore) find(id string) (meta raft.SnapshotMeta, ok bool) {
	for _, m := range *s.listed.Load() {
		if m.ID == id {
			return m, true
		}
	}
	return meta, false
}

// add lists a snapshot that is complete on disk, and removes the oldest.
func (s *snapshotStore) add(meta raft.SnapshotMeta) {
	diskhook.Stored(s.files.dir, meta)
	s.mu.Lock()
	listed := append(slices.Clone(*s.listed.Load()), meta)
	slices.SortFunc(listed, newestFirst)
	s.listed.Store(&listed)
	s.mu.Unlock()
	s.files.recordSnapshot(meta.Index)
	oldestKept := listed[min(len(listed), keptSnapshots)-1]
	s.drop(func(m raft.SnapshotMeta) bool { return newestFirst(m, oldestKept) > 0 })
	s.completed(meta.Index, meta.Size)
}

// drop removes snapshots. After a failure, the next call removes the rest.
func (s *snapshotStore) drop(isSurplus func(raft.SnapshotMeta) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed.Store(new(slices.DeleteFunc(slices.Clone(*s.listed.Load()), isSurplus)))
	for _, m := range readSnapshots(s.files.dir) {
		if _, inProgress := s.writing[m.ID]; isSurplus(m) && !inProgress {
			path := filepath.Join(s.dir, m.ID)
			_ = os.Rename(path, path+partialSuffix) // so that a crash does not leave half of it
		}
	}
	_ = s.removePartial()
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
func (s *snapshotStore) List() (metas []*raft.SnapshotMeta, err error) {
	if s.files == nil {
		metas, err = s.SnapshotStore.List()
	} else {
		for _, m := range *s.listed.Load() {
			metas = append(metas, &m)
		}
	}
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
	return s.create(raft.SnapshotMeta{Version: v, Index: index, Term: term, Configuration: c, ConfigurationIndex: cIndex}, t)
}

func (s *snapshotStore) create(m raft.SnapshotMeta, t raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Raft names a snapshot by the millisecond. A second one with that name would destroy the first.
	if s.files != nil && m.Index == s.createdIndex && time.Since(s.createdAt) < time.Millisecond {
		return nil, fmt.Errorf("a snapshot at index %d has just been taken", m.Index)
	}
	sink, err := s.SnapshotStore.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, t)
	s.createdIndex, s.createdAt = m.Index, time.Now()
	if err != nil {
		return nil, errors.Join(err, s.removePartial())
	}
	m.ID, m.Size = sink.ID(), 0
	w := &snapshotSink{SnapshotSink: sink, store: s, meta: m}
	w.isReceived = m.Index > 0 && m.Index == s.expected.Load()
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
	if meta, isReceived := s.received.LoadAndDelete(id); isReceived {
		return s.openReceived(meta.(raft.SnapshotMeta))
	}
	open := s.SnapshotStore.Open
	if s.files != nil {
		open = s.openFiles
	}
	meta, r, err := open(id)
	if err != nil {
		return nil, nil, err
	}
	// If the state machine refuses the newest snapshot, Raft tries an older one and panics at a gap.
	if first, _ := s.log.FirstIndex(); meta.Index < s.index.Load() && (first == 0 || first > meta.Index+1) {
		return nil, nil, errors.Join(fmt.Errorf("the log no longer has the entries after snapshot %s", id), r.Close())
	}
	return meta, &snapshotReader{r, *meta}, nil
}

// openFiles returns the description from memory, and a state that matches its checksum.
func (s *snapshotStore) openFiles(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	_, r, err := s.SnapshotStore.Open(id)
	meta, isListed := s.find(id)
	switch {
	case err == nil && !isListed:
		return nil, nil, errors.Join(fmt.Errorf("snapshot %s is outdated or damaged", id), r.Close())
	case err != nil && isListed:
		return &meta, nil, s.noteRead(id, s.explainFailedOpen(meta, err))
	case err == nil:
		r = &notingReader{ReadCloser: r, note: func(err error) error { return s.noteRead(id, err) }}
	}
	return &meta, r, err
}

// explainFailedOpen prefers the damage that a check finds, since Raft's errors have no type.
func (s *snapshotStore) explainFailedOpen(meta raft.SnapshotMeta, err error) error {
	return cmp.Or(checkSnapshot(s.files.dir, meta, unpaced), err)
}

// noteRead reports a failed read of the newest snapshot as damage, even if the next read would
// succeed. Otherwise a node whose start has failed by it would never try again.
func (s *snapshotStore) noteRead(id string, err error) error {
	err = asDamage(filepath.Join(s.dir, id, stateFile), err)
	if newest, _ := s.newest(); newest.ID == id {
		s.files.findings.noteRead(0, err)
	}
	return err
}

// notingReader passes the errors of its reads through note.
type notingReader struct {
	io.ReadCloser
	note func(error) error
}

func (r *notingReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if err != nil && err != io.EOF {
		err = r.note(err)
	}
	return n, err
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
	store      *snapshotStore
	meta       raft.SnapshotMeta
	hasEnded   bool
	isReceived bool // from a leader: see Store.Receive
	// file is a second handle of the state file, to free its space. Raft leaks its own after an error.
	file *os.File
}

func (s *snapshotSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	s.meta.Size += int64(n)
	return n, err
}

func (s *snapshotSink) Close() error {
	if s.hasEnded {
		return nil
	}
	hasFiles := s.store.files != nil
	if hasFiles {
		path := filepath.Join(s.store.dir, s.ID()+partialSuffix, checksumFile)
		if err := writeSynced(path, descriptionChecksum(s.meta)); err != nil {
			return errors.Join(err, s.Cancel())
		}
	}
	err := s.SnapshotSink.Close()
	switch {
	case err != nil:
	case s.isReceived:
		s.store.received.Store(s.ID(), s.meta)
	case hasFiles:
		s.store.add(s.meta)
	default:
		s.store.completed(s.meta.Index, s.meta.Size)
	}
	return s.end(err)
}

func (s *snapshotSink) Cancel() error { return s.end(s.SnapshotSink.Cancel()) }

// end releases what the snapshot used. If it failed, that includes its disk space.
func (s *snapshotSink) end(err error) error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.hasEnded = true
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

// snapshotReader carries the description of a snapshot, which Raft does not pass to the state
// machine.
type snapshotReader struct {
	io.ReadCloser
	meta raft.SnapshotMeta
}

// SnapshotIndex returns the index of a snapshot that Raft has opened; 0 for any other reader.
func SnapshotIndex(r io.ReadCloser) uint64 { return SnapshotMeta(r).Index }

// SnapshotMeta returns the description of a snapshot that Raft has opened; zero for another reader.
func SnapshotMeta(r io.ReadCloser) raft.SnapshotMeta { return unwrapSnapshot(r).meta }

// unwrapSnapshot returns the zero value for a reader that Open has not returned.
func unwrapSnapshot(r io.ReadCloser) snapshotReader {
	for {
		switch s := r.(type) {
		case *snapshotReader:
			return *s
		case raft.ReadCloserWrapper:
			r = s.WrappedReadCloser()
		default:
			return snapshotReader{}
		}
	}
}
