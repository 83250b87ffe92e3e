package storage

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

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

	files    *fileLog // the backend, if there is a directory
	dirInfo  os.FileInfo
	findings findings
	dropped  *Damage // see Dropped
	standIn  standIn // zero unless the store is one

	// saving is held while the identity changes. Its holder may read the identity. Other readers
	// take mu, so that they never wait for the disk.
	saving    sync.Mutex
	mu        sync.Mutex
	identity  Identity
	addresses map[string]string
}

// Open opens the data directory of a node, or creates it. It refuses a directory that another
// process uses, that belongs to another node, or that has another kind of log. If a file cannot be
// read or the directory has lost a part, the error is a Damage.
func Open(dir, name string, kind LogKind) (*Store, error) {
	if err := errors.Join(CheckName(name), kind.check()); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	s, err := open(dir, name, kind)
	if damage, ok := errors.AsType[*Damage](err); ok {
		damage.node = name
	}
	return s, err
}

func open(dir, name string, kind LogKind) (*Store, error) {
	// The lock on raft.db lapses between the inspection and the opening. This one covers the gap.
	unlock, err := lockFile(dir, syscall.LOCK_EX)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// The name is checked before the log is opened, so that a wrong directory stays as it is.
	id, err := loadIdentity(dir, name)
	if err != nil {
		return nil, err
	}
	if err := finishExchange(dir); err != nil {
		return nil, err
	}
	owner := id // of the log
	if id.Repair.Moving {
		if err := id.Repair.moveAside(dir); err != nil {
			return nil, err
		}
		owner = Identity{}
	}
	in, err := inspect(dir, owner, kind)
	if err != nil {
		return nil, err
	}
	covered := in.covered
	if covered != nil {
		if err := in.dropCovered(); err != nil {
			return nil, fmt.Errorf("%v: %w", err, covered)
		}
		if in, err = inspect(dir, in.identity, kind); err != nil {
			return nil, err
		}
	}
	if in.covered != nil { // The new files are damaged, too.
		return nil, in.covered
	}
	files, configurations, err := openFileLog(in, kind)
	if err != nil {
		return nil, err
	}
	id.Doubt = in.identity.Doubt
	s, err := newFileStore(files, id, in.addresses)
	if err == nil && id.Doubt != nil {
		err = s.restoreBallot(in.recorded.Term)
	}
	if err == nil {
		err = s.checkStoredTerm(in.ballot.hasChecksum)
	}
	if err == nil {
		err = s.readElectorate(configurations, !in.ballot.hasChecksum)
	}
	if err == nil {
		err = s.completeIdentity(name)
	}
	if err != nil {
		return nil, errors.Join(err, files.Close())
	}
	if s.dropped = covered; covered != nil {
		s.findings.count++
	}
	return s, nil
}

func newFileStore(files *fileLog, id Identity, addresses map[string]string) (*Store, error) {
	dir := files.dir
	snapshots, err := openSnapshots(dir)
	if err != nil {
		return nil, err
	}
	s, err := newStore(files, snapshots)
	if err != nil {
		return nil, err
	}
	snapshots.files = files
	files.findings, files.snapshotIndex = &s.findings, s.SnapshotIndex
	s.dir, s.files, s.close = dir, files, files.Close
	s.identity, s.addresses = id, addresses
	s.probe = func() error { return probeDir(dir) }
	s.freeBytes = func() (int64, error) { return freeBytes(dir) }
	s.dirInfo, err = os.Stat(dir)
	return s, errors.Join(err, removeRewriteDir(dir))
}

// completeIdentity writes what the identity needs at a start.
func (s *Store) completeIdentity(name string) error {
	switch id := s.identity; {
	case id.Name == "":
		return s.replaceIdentity(newIdentity(name))
	case id.Repair.Moving:
		s.identity.Repair.Moving = false
		return s.enter(id.ClusterID, nil)
	case !id.isSaved(s.dir):
		_ = id.save(s.dir) // The checksum and the copy can wait if the disk is full.
	}
	return nil
}

// New returns a store without a data directory. Its content is lost when the process ends, but not
// on Close.
func New(name string, log Backend, snapshots raft.SnapshotStore) (*Store, error) {
	s, err := newStore(log, &snapshotStore{SnapshotStore: snapshots})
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

func newStore(log Backend, snapshots *snapshotStore) (*Store, error) {
	votes, err := newVoteStore(log)
	if err != nil {
		return nil, err
	}
	snapshots.log = log
	s := &Store{backend: log, log: &logStore{LogStore: log}, votes: votes, snapshots: snapshots}
	s.log.before = s.recordVoters
	s.cache, err = raft.NewLogCache(cachedEntries, s.log)
	return s, err
}

// Close releases the files.
func (s *Store) Close() error { return s.close() }

// Dir returns the data directory; empty if there is none.
func (s *Store) Dir() string { return cmp.Or(s.dir, s.standIn.dir) }

// Raft returns the stores that Raft works with.
func (s *Store) Raft() (raft.LogStore, raft.StableStore, raft.SnapshotStore) {
	return s.cache, s.votes, s.snapshots
}

// checkStoredTerm compares the term with the log, which also covers one without a checksum.
func (s *Store) checkStoredTerm(hasChecksum bool) error {
	term := s.Term()
	_, last, err := s.LastEntry()
	isTooHigh := term > last && term-last > maxResponseLead
	isTooLow := term < last && !hasChecksum
	if err == nil && (isTooHigh || isTooLow) {
		return newDamage(filepath.Join(s.dir, boltFile), fmt.Errorf("its term is %d, but its log ends in term %d", term, last))
	}
	return err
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
func (s *Store) LogBytes() int64 { return s.sumLogFiles(os.FileInfo.Size) }

// LogSpace returns how much of the disk those files take. They may have holes.
func (s *Store) LogSpace() int64 {
	const blockBytes = 512
	return s.sumLogFiles(func(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * blockBytes })
}

func (s *Store) sumLogFiles(size func(os.FileInfo) int64) (bytes int64) {
	if s.dir == "" {
		return 0
	}
	files, _ := filepath.Glob(filepath.Join(s.dir, walDir, "*")) // fails only for a malformed pattern
	for _, file := range append(files, filepath.Join(s.dir, boltFile)) {
		if info, err := os.Stat(file); err == nil {
			bytes += size(info)
		}
	}
	return bytes
}
