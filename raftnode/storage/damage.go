package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
)

// unknownOffset is the offset of damage that cannot be located within its file.
const unknownOffset = -1

// Damage is a file of a data directory that cannot be read. The node must not take part with it.
type Damage struct {
	Path string
	// Offset is where the damaged page, entry or record begins; negative if that is unknown.
	Offset int64
	Cause  error

	// dispensable marks a snapshot that the rest of the directory can replace.
	dispensable bool
}

func (d *Damage) Error() string {
	where := d.Path
	if d.Offset >= 0 {
		where += fmt.Sprintf(" at offset %d", d.Offset)
	}
	remedy := "if the other servers have a leader, move the data directory away, start with an empty one and run `muster cluster rejoin NODE`; " +
		"otherwise run `muster server recover` on an intact server, or `muster state restore` on a new cluster"
	if d.dispensable {
		remedy = "the other files have the same state: move " + filepath.Dir(d.Path) + " out of the data directory and start again"
	}
	return fmt.Sprintf("cannot read %s: %v; %s (runbook: damaged-files.md)", where, d.Cause, remedy)
}

func (d *Damage) Unwrap() error { return d.Cause }

// InSnapshot reports whether the state machine wrote the file.
func (d *Damage) InSnapshot() bool { return filepath.Base(d.Path) == stateFile }

// OnDamage registers f, which is called before a read returns a Damage. Call it before Raft uses
// the store.
func (s *Store) OnDamage(f func(error)) {
	if log, ok := s.backend.(*checkedLog); ok {
		log.onDamage, s.snapshots.onDamage = f, f
	}
}

// checkFiles reads the whole log and the newest snapshot. Raft would panic at damage in either.
func (s *Store) checkFiles(log *checkedLog) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	for i := max(first, 1); i <= last; i++ {
		if err := log.read(i, &raft.Log{}); err != nil {
			return log.damage(i, err)
		}
	}
	if err := checkDescriptions(s.dir); err != nil {
		return err
	}
	snapshots := readSnapshots(s.dir)
	if len(snapshots) == 0 {
		return nil
	}
	_, r, err := s.snapshots.SnapshotStore.Open(snapshots[0].ID) // compares the checksum
	if err == nil {
		return r.Close()
	}
	if errors.Is(err, fs.ErrPermission) {
		return err
	}
	var older uint64
	if len(snapshots) > 1 {
		older = snapshots[1].Index
	}
	damage := s.snapshots.damage(snapshots[0].ID, err)
	damage.dispensable = first <= older+1 && last >= snapshots[0].Index
	return damage
}

// checkDescriptions finds snapshots that Raft would ignore, so that the node forgets entries.
func checkDescriptions(dir string) error {
	names, _ := fs.Glob(os.DirFS(dir), snapshotsDir+"/*/meta.json") // fails only for a malformed pattern
	for _, name := range names {
		path := filepath.Join(dir, name)
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(b, &raft.SnapshotMeta{}); err != nil {
			damage := &Damage{Path: path, Offset: unknownOffset, Cause: err}
			if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
				damage.Offset = max(syntax.Offset-1, 0)
			}
			return damage
		}
	}
	return nil
}

func (s *snapshotStore) damage(id string, cause error) *Damage {
	return &Damage{Path: filepath.Join(s.dir, id, stateFile), Offset: unknownOffset, Cause: cause}
}

// reportDamage passes on an error of Open, unless it may be temporary. Raft has no value for a
// wrong checksum.
func (s *snapshotStore) reportDamage(id string, err error) {
	if s.onDamage != nil && (err.Error() == "CRC mismatch" || errors.Is(err, syscall.EIO)) {
		s.onDamage(s.damage(id, err))
	}
}
