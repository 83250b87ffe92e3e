package storage

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// cachedEntries is how many of the newest log entries stay in memory; an entry has up to 256 KiB.
const cachedEntries = 64

// clusterKey is where the log keeps the cluster id, which reveals a log that was lost or exchanged.
var clusterKey = []byte("MusterClusterID")

// Store is the storage of one node. One process, and in it one node at a time, may use it.
type Store struct {
	dir       string         // empty: in memory
	backend   Backend        // of the log
	log       *logStore      // over backend
	cache     *raft.LogCache // over log
	votes     *voteStore
	snapshots *snapshotStore
	close     func() error
	probe     func() error // writes something, to find out whether the disk works
	freeBytes func() (int64, error)
	outdated  atomic.Bool // see Outdated

	mu        sync.Mutex
	identity  Identity
	addresses []byte // in memory, what addressesFile would have
}

// Open opens the data directory of a node, or creates it. It refuses a directory that another
// process uses, that belongs to another node, that has another kind of log, or that has lost a
// part. If a file cannot be read, the error is a Damage.
func Open(dir, name string, kind LogKind) (*Store, error) {
	if err := errors.Join(CheckName(name), kind.check()); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	// The name is checked before the log is opened, so that a wrong directory stays as it is.
	if _, err := loadIdentity(dir, name); err != nil {
		return nil, err
	}
	bolt, err := openBolt(dir, false)
	if err != nil {
		return nil, err
	}
	log, err := openLog(dir, kind, bolt)
	if err != nil {
		return nil, errors.Join(err, bolt.Close())
	}
	closeLog := func() error { return errors.Join(log.Close(), bolt.Close()) } // bolt may be closed twice
	s, err := openStore(dir, name, log, bolt)
	if err != nil {
		return nil, errors.Join(err, closeLog())
	}
	s.close = closeLog
	return s, nil
}

// openStore does the rest of Open, with the log open and locked.
func openStore(dir, name string, log Backend, stable raft.StableStore) (*Store, error) {
	snapshots, err := openSnapshots(dir)
	if err != nil {
		return nil, err
	}
	checked := &checkedLog{Backend: log, dir: dir}
	s, err := newStore(checked, stable, snapshots)
	if err != nil {
		return nil, err
	}
	s.dir = dir
	s.probe = func() error { return probeDir(dir) }
	s.freeBytes = func() (int64, error) { return freeBytes(dir) }
	if s.identity, err = loadIdentity(dir, name); err != nil {
		return nil, err
	}
	isNew := s.identity.Name == ""
	if isNew {
		s.identity = newIdentity(name)
	}
	if err := s.checkFiles(checked); err != nil {
		return nil, err
	}
	if err := s.check(); err != nil {
		return nil, err
	}
	if isNew {
		err = s.identity.save(dir)
	}
	return s, err
}

// New returns a store without a data directory. Its content is lost when the process ends, but not
// on Close.
func New(name string, log Backend, snapshots raft.SnapshotStore) (*Store, error) {
	s, err := newStore(log, log, &snapshotStore{SnapshotStore: snapshots})
	if err != nil {
		return nil, err
	}
	s.identity = newIdentity(name)
	s.close = func() error { return nil }
	s.probe = func() error { return log.Set([]byte("probe"), nil) }
	s.freeBytes = func() (int64, error) { return math.MaxInt64, nil }
	return s, nil
}

// Reopen returns what the next process finds of a store without a data directory: its identity and
// snapshots, and this log. Unlike the store itself, the result has nothing cached.
func (s *Store) Reopen(log Backend) (*Store, error) {
	next, err := New("", log, s.snapshots.SnapshotStore)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	next.identity, next.addresses = s.identity, s.addresses
	return next, nil
}

func newStore(log Backend, stable raft.StableStore, snapshots *snapshotStore) (*Store, error) {
	votes, err := newVoteStore(stable)
	if err != nil {
		return nil, err
	}
	snapshots.log = log
	s := &Store{backend: log, log: &logStore{LogStore: log}, votes: votes, snapshots: snapshots}
	s.cache, err = raft.NewLogCache(cachedEntries, s.log)
	return s, err
}

// Close releases the files.
func (s *Store) Close() error { return s.close() }

// Dir returns the data directory; empty if there is none.
func (s *Store) Dir() string { return s.dir }

// Raft returns the stores that Raft works with.
func (s *Store) Raft() (raft.LogStore, raft.StableStore, raft.SnapshotStore) {
	return s.cache, s.votes, s.snapshots
}

// check refuses a directory that has lost a part. A node that lost its log but kept its name could
// help to elect a leader that lacks committed entries.
func (s *Store) check() error {
	marked, err := s.backend.Get(clusterKey)
	if err != nil && !isNotFound(err) {
		return fmt.Errorf("read the log in %s: %w", s.dir, err)
	}
	used, err := raft.HasExistingState(s.cache, s.votes, s.snapshots)
	if err != nil {
		return fmt.Errorf("read %s: %w", s.dir, err)
	}
	id := s.identity
	switch {
	case id.ClusterID != "" && string(marked) != id.ClusterID:
		return s.damaged("%s names cluster %s, but the log is missing or belongs to another cluster", identityFile, id.ClusterID)
	case id.ClusterID == "" && used:
		return s.damaged("there is a log, but no %s that names its cluster", identityFile)
	}
	_, last, err := s.LastEntry()
	if err != nil {
		return err
	}
	if term := s.votes.term.Load(); term > last && term-last > maxResponseLead {
		return s.damaged("its term is %d, but its log ends in term %d", term, last)
	}
	first, err := s.log.FirstIndex()
	if err != nil || first <= 1 {
		return err
	}
	if _, err := s.snapshots.List(); err != nil {
		return fmt.Errorf("list the snapshots in %s: %w", s.dir, err)
	}
	if newest := s.snapshots.index.Load(); newest+1 < first {
		return s.damaged("the log begins at index %d, but the newest readable snapshot ends at %d", first, newest)
	}
	return nil
}

// damaged returns the error for a directory that the node must not start with.
func (s *Store) damaged(format string, args ...any) error {
	return fmt.Errorf("%s is damaged: %s: restore the missing files, or move the directory away, start the node with an empty one "+
		"and run `muster cluster rejoin %s`", s.dir, fmt.Sprintf(format, args...), s.identity.Name)
}

// LastEntry returns index and term of the last log entry, or those of the newest snapshot if the
// log is empty. Without either it returns zeros.
func (s *Store) LastEntry() (index, term uint64, err error) {
	if index, err = s.cache.LastIndex(); err != nil {
		return 0, 0, fmt.Errorf("read the end of the log: %w", err)
	}
	if index > 0 {
		var last raft.Log
		if err := s.cache.GetLog(index, &last); err != nil {
			return 0, 0, fmt.Errorf("read the end of the log: %w", err)
		}
		return index, last.Term, nil
	}
	metas, err := s.snapshots.List()
	if err != nil || len(metas) == 0 {
		return 0, 0, err
	}
	return metas[0].Index, metas[0].Term, nil
}

// Term returns the current term as the disk has it.
func (s *Store) Term() uint64 { return s.votes.term.Load() }

// SnapshotIndex returns the index at which the newest snapshot ends; 0 without a snapshot.
func (s *Store) SnapshotIndex() uint64 { return s.snapshots.index.Load() }

// CompactedIndex returns the last entry that is in the newest snapshot, and no longer in the log.
// It returns 0 if there is none, or if the log cannot be read.
func (s *Store) CompactedIndex() uint64 {
	snapshot := s.SnapshotIndex()
	first, err := s.cache.FirstIndex()
	switch {
	case err != nil:
		return 0
	case first == 0: // the log is empty
		return snapshot
	}
	return min(snapshot, first-1)
}

// SnapshotBytes returns the size of the newest snapshot; 0 without a snapshot.
func (s *Store) SnapshotBytes() int64 { return s.snapshots.bytes.Load() }

// LogBytes returns the size of the files that contain the log, term and vote; 0 in memory.
func (s *Store) LogBytes() int64 {
	if s.dir == "" {
		return 0
	}
	var bytes int64
	files, _ := filepath.Glob(filepath.Join(s.dir, walDir, "*")) // fails only for a malformed pattern
	for _, file := range append(files, filepath.Join(s.dir, boltFile)) {
		if info, err := os.Stat(file); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}
