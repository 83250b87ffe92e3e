package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// A repair does what an operator would do with a directory that is damaged at the start:
//
//  1. OpenForRepair returns a stand-in: a store with the server's identity, and without a log. Its
//     node stays out of Raft, and asks the leader for permission. Until it has that, it calls
//     Recheck, since an error of the disk may pass.
//  2. BeginRepair stores the identity of a new server, with a Repair. That is the marker from which
//     any later start resumes.
//  3. It moves Raft's files into a subdirectory, and the next Open creates empty ones. The secret,
//     the uploads and the output stay.
//  4. The node asks the leader to replace the old server by the new one, and calls EndRepair.

const (
	// asidePrefix begins the name of a directory with damaged files.
	asidePrefix = "damaged-"
	// minRepairGap is the least time between two repairs. A disk that fails again is dying.
	minRepairGap = 24 * time.Hour
)

// raftFiles are the files that belong to one server id, besides the identity.
var raftFiles = []string{walDir, boltFile, snapshotsDir, logEndFile, rewriteDir}

// Repair records the latest automatic repair of a node.
type Repair struct {
	Began time.Time `json:"began"`
	// Moving is set until the damaged files are aside.
	Moving bool `json:"moving,omitempty"`
	// Replaces is the id of the damaged server, until this one is a member in its place.
	Replaces string `json:"replaces,omitempty"`
}

func (r Repair) asideDir(dir string) string {
	return filepath.Join(dir, asidePrefix+r.Began.UTC().Format("20060102T150405Z"))
}

// OpenForRepair is Open for a node that repairs itself. For a damaged directory it returns a
// stand-in, or the Damage with the reason why it needs an operator. If the log can replace a
// damaged snapshot, it only sets that snapshot aside.
func OpenForRepair(dir, name string, kind LogKind) (*Store, error) {
	s, err := Open(dir, name, kind)
	damage, ok := errors.AsType[*Damage](err)
	if !ok {
		return s, err
	}
	id, err := repairableIdentity(dir, name)
	if err != nil {
		return nil, fmt.Errorf("no automatic repair: %v: %w", err, damage)
	}
	if !damage.dispensable {
		return newStandIn(dir, kind, id, damage)
	}
	repair, snapshot := Repair{Began: time.Now(), Replaces: id.Repair.Replaces}, filepath.Dir(damage.Path)
	if err := os.MkdirAll(repair.asideDir(dir), 0o700); err != nil {
		return nil, errors.Join(damage, err)
	}
	if err := renameSynced(snapshot, filepath.Join(repair.asideDir(dir), filepath.Base(snapshot))); err != nil {
		return nil, errors.Join(damage, err)
	}
	if s, err = OpenForRepair(dir, name, kind); err != nil || s.IsStandIn() {
		return s, err
	}
	s.findings.count++
	if err := s.changeIdentity(func(id *Identity) { id.Repair = repair }); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// repairableIdentity returns the identity in a damaged directory, or why it must not be repaired.
func repairableIdentity(dir, name string) (Identity, error) {
	id, _, err := Describe(dir)
	diverged, listErr := matchingNames(dir, "diverged-*.state")
	switch {
	case err != nil || id.Name != name || id.ClusterID == "":
		return id, errors.New("no file says which server of which cluster this is")
	case listErr != nil:
		return id, listErr
	case len(diverged) > 0:
		return id, fmt.Errorf("%s shows that this server may have writes that the others lack (runbook: diverged.md)", diverged[0])
	case time.Since(id.Repair.Began).Abs() < minRepairGap:
		return id, fmt.Errorf("this is the second damage within a day, after a repair at %s; replace the disk", id.Repair.Began.Format(time.RFC3339))
	}
	return id, nil
}

// standIn is the damaged directory for which a store stands in.
type standIn struct {
	dir    string
	kind   LogKind
	unlock func()
}

func newStandIn(dir string, kind LogKind, id Identity, damage *Damage) (*Store, error) {
	s, err := New(id.Name, raft.NewInmemStore(), raft.NewInmemSnapshotStore())
	if err != nil {
		return nil, err
	}
	if s.addresses, err = readAddresses(dir); err != nil {
		return nil, fmt.Errorf("no automatic repair: %v: %w", err, damage)
	}
	s.identity, s.standIn = id, standIn{dir: dir, kind: kind}
	if err := s.standIn.lock(); err != nil {
		return nil, err
	}
	s.close = func() error {
		s.standIn.unlock()
		return nil
	}
	s.freeBytes = func() (int64, error) { return freeBytes(dir) }
	s.findings.note(damage)
	return s, nil
}

// lock keeps other processes out of the directory.
func (d *standIn) lock() error {
	unlock, err := lockFile(filepath.Join(d.dir, boltFile), syscall.LOCK_EX)
	if isDamage(err) { // No other process can open it, either.
		unlock, err = func() {}, nil
	}
	if err == nil {
		d.unlock = unlock
	}
	return err
}

// Recheck reports whether the directory of a stand-in needs no repair after all. If so, close the
// store, and open the directory again. An error means that another process has taken the directory.
func (s *Store) Recheck() (starts bool, err error) {
	s.standIn.unlock()
	return s.wouldStart(), s.standIn.lock()
}

func (s *Store) wouldStart() bool {
	dir, id := s.standIn.dir, s.Identity()
	found, _ := s.Damaged()
	preview, err := PreviewStart(dir, id.Name, s.standIn.kind)
	switch {
	case preview.Identity.ClusterID != id.ClusterID: // On an emptied directory, a start could found another cluster.
		return false
	case isDispensable(err):
		return true
	case preview.Covered != nil && (preview.Covered.Path != found.Path || preview.Covered.Offset != found.Offset):
		return true // The start drops that, and reports it.
	}
	opened, err := Open(dir, id.Name, s.standIn.kind) // It checks more, and finishes what a crash has left.
	return err == nil && opened.Close() == nil
}

// IsStandIn reports whether the store stands in for a damaged directory. Raft must not use it.
func (s *Store) IsStandIn() bool { return s.standIn.dir != "" }

// BeginRepair gives up the server for which the store stands in. Close the store afterward, and
// open the directory again.
func (s *Store) BeginRepair() error {
	old := s.Identity()
	next := newIdentity(old.Name)
	next.ClusterID, next.Security, next.Rules = old.ClusterID, old.Security, old.Rules
	next.Repair = Repair{Began: time.Now(), Moving: true, Replaces: old.ServerID}
	aside := next.Repair.asideDir(s.standIn.dir)
	if err := os.Mkdir(aside, 0o700); err != nil {
		return err
	}
	for _, name := range []string{identityFile, identityCopy} {
		text, _ := readHead(filepath.Join(s.standIn.dir, name)) // as far as it can be read
		if err := writeSynced(filepath.Join(aside, name), text); err != nil {
			return errors.Join(err, os.RemoveAll(aside))
		}
	}
	if err := next.save(s.standIn.dir); err != nil {
		return err
	}
	// An older release ignores the marker, but refuses the directory once the log is gone.
	_ = next.Repair.moveAside(s.standIn.dir) // Open repeats it.
	return nil
}

// moveAside moves the damaged files of a repair. After a crash it can be repeated.
func (r Repair) moveAside(dir string) error {
	if err := os.MkdirAll(r.asideDir(dir), 0o700); err != nil {
		return err
	}
	for _, name := range raftFiles {
		from, to := filepath.Join(dir, name), filepath.Join(r.asideDir(dir), name)
		isMoved, err := exists(to)
		if isMoved {
			err = os.RemoveAll(from) // an empty one, from a start that has crashed
		} else if err == nil {
			err = moveIfPresent(from, to)
		}
		if err != nil {
			return fmt.Errorf("set the damaged files aside: %w", err)
		}
	}
	return nil
}

// EndRepair records that this server has replaced the damaged one.
func (s *Store) EndRepair() error {
	return s.changeIdentity(func(id *Identity) { id.Repair.Replaces = "" })
}

// SetAside returns the directories in which repairs have left damaged files.
func (c *Scrubber) SetAside() (paths []string) {
	names, _ := fs.Glob(os.DirFS(c.s.dir), asidePrefix+"*Z") // fails only for a malformed pattern
	for _, name := range names {
		paths = append(paths, filepath.Join(c.s.dir, name))
	}
	return paths
}
