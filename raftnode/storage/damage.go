package storage

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
)

// unknownOffset is the offset of damage that cannot be located within its file.
const unknownOffset = -1

var errChecksum = errors.New("it does not match its checksum")

// Damage is a file of a data directory that cannot be read. The node must not take part with it.
type Damage struct {
	Path string
	// Offset is where the damaged page, entry or record begins; negative if that is unknown.
	Offset int64
	Cause  error

	// dispensable marks a snapshot that the rest of the directory can replace.
	dispensable bool
	node        string // its name, if that is known
}

func newDamage(path string, cause error) *Damage {
	return &Damage{Path: path, Offset: unknownOffset, Cause: cause}
}

// damageErrnos are the errors of a read that mean lost data. Others, such as a missing permission
// or too many open files, say nothing about the content.
var damageErrnos = []syscall.Errno{syscall.EIO, syscall.EBADMSG, errBadStructure, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR}

// asDamage returns an error of reading a file as a Damage, if it is one.
func asDamage(path string, err error) error {
	errno, isOfSystem := errors.AsType[syscall.Errno](err)
	isHarmless := isOfSystem && !slices.Contains(damageErrnos, errno)
	if err == nil || isHarmless || isDamage(err) {
		return err
	}
	return newDamage(path, err)
}

func isDamage(err error) bool {
	_, ok := errors.AsType[*Damage](err)
	return ok
}

func isDispensable(err error) bool {
	damage, ok := errors.AsType[*Damage](err)
	return ok && damage.dispensable
}

// Finding describes the damage without a remedy.
func (d *Damage) Finding() string {
	if d.Offset < 0 {
		return fmt.Sprintf("%s: %v", d.Path, d.Cause)
	}
	return fmt.Sprintf("%s at offset %d: %v", d.Path, d.Offset, d.Cause)
}

func (d *Damage) Error() string {
	remedy := "if the other servers have a leader, move the data directory away, start with an empty one and run " +
		"`muster cluster rejoin " + cmp.Or(d.node, "NODE") + "`; " +
		"otherwise run `muster server recover` on an intact server, or `muster state restore` on a new cluster"
	if d.dispensable {
		remedy = "the other files have the same state: move " + filepath.Dir(d.Path) + " out of the data directory and start again"
	}
	return fmt.Sprintf("cannot read %s; %s (runbook: damaged-files.md)", d.Finding(), remedy)
}

func (d *Damage) Unwrap() error { return d.Cause }

// InSnapshot reports whether the state machine wrote the file.
func (d *Damage) InSnapshot() bool { return filepath.Base(d.Path) == stateFile }

// inLog reports whether the file belongs to a log store.
func (d *Damage) inLog() bool {
	return !slices.Contains([]string{identityFile, stateFile, descriptionFile, checksumFile}, filepath.Base(d.Path))
}

// OnDamage registers f, which is called with damage that the node cannot go on with, before a read
// returns it. Call it before Raft uses the store.
func (s *Store) OnDamage(f func(error)) { s.findings.onFatal = f }
