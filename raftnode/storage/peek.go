package storage

import (
	"cmp"
	"errors"
)

// Preview is what a start would find in a data directory.
type Preview struct {
	// Identity is zero for a new directory. It has the doubt with which the node would start.
	Identity Identity
	// InUse reports whether a process uses the directory. Its log is then not checked.
	InUse bool
	// Covered is damage that the start would drop, since a snapshot covers it; nil without any.
	Covered *Damage
}

// PreviewStart makes those checks of Open that need no write.
func PreviewStart(dir, name string, kind LogKind) (p Preview, err error) {
	if p.Identity, err = loadIdentity(dir, name); err != nil || p.Identity.Name == "" || p.Identity.Repair.Moving {
		return p, err
	}
	in, err := inspect(dir, p.Identity, kind)
	if errors.Is(err, errHeld) {
		p.InUse = true
		return p, nil
	}
	if err == nil {
		p.Identity.Doubt, p.Covered = in.doubt(), in.covered
	}
	return p, cmp.Or(checkExchange(dir), err)
}

// Peek returns the identity and InUse of PreviewStart.
func Peek(dir, name string, kind LogKind) (id Identity, inUse bool, err error) {
	p, err := PreviewStart(dir, name, kind)
	return p.Identity, p.InUse, err
}
