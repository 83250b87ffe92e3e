package fsm

import (
	"cmp"

	musterv1 "muster/proto/muster/v1"
)

// A world belongs to the identity that created it. Users change only their own worlds, and
// operators all of their team. But a world with a Unix user or a submitted environment is private:
// only its owner chooses what runs in it.

// MayCreateWorlds reports whether the caller is a user or an operator.
func (r Rights) MayCreateWorlds() bool { return r.has(roleUser) }

// ownsWorld reports whether the caller has the name of the world's owner. rec may be nil.
func (r Rights) ownsWorld(rec *musterv1.WorldRecord) bool {
	return rec.GetOwner() != "" && rec.Owner == r.owner() && r.covers(rec.Team)
}

// permitOwn refuses a user's change of another's world. rec may be nil.
func (r Rights) permitOwn(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	switch {
	case r.Role != roleUser || rec == nil || r.ownsWorld(rec):
		return nil
	case rec.Owner == "":
		return notAllowed("cannot %s world %s: it has no owner, and a user changes only its own worlds; ask an operator", verb, rec.World)
	}
	return notAllowed("cannot %s world %s: it belongs to %s; ask %[3]s or an operator", verb, rec.World, rec.Owner)
}

// permitControl refuses a caller that may not act as the program of a world: run a command beside
// it, replace it, or run it again.
func (s *State) permitControl(r Rights, verb, world string) *musterv1.Refusal {
	return cmp.Or(s.permitChange(r, verb, world), r.permitPrivate(verb, s.latestRecord(world)))
}

// permitPrivate refuses all but the owner of a private world. rec may be nil.
func (r Rights) permitPrivate(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	if rec.GetUnixUser() == "" && rec.GetSpec().GetEnvironment() == nil || r.ownsWorld(rec) {
		return nil
	}
	return notAllowed("cannot %s world %s: it has the Unix user or the environment of %s; only its owner may", verb, rec.World, rec.Owner)
}
