package fsm

import (
	"cmp"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A world belongs to the identity that created it. Users change only their own worlds, and
// operators all of their team. But only its owner chooses what runs in a world with a Unix user or
// a submitted environment.

// MayCreateWorlds reports whether the caller is a user or an operator.
func (r Rights) MayCreateWorlds() bool { return r.has(roleUser) }

// Owner returns the owner of the worlds that the caller creates; empty if it has no credential.
func (r Rights) Owner() string { return r.owner() }

// leastCreator returns the role that a refusal suggests for the creation of worlds.
func (s *State) leastCreator() musterv1.Grant_Role {
	if s.follows(usersOwnWorlds) {
		return roleUser
	}
	return roleOperator
}

// sign makes the caller the owner of a world that has just got its spec. Later changes of the
// identity do not reach the world.
func (r Rights) sign(rec *musterv1.WorldRecord) {
	rec.Owner = r.owner()
	switch {
	case rec.Spec.GetExec() == nil:
	case r.UnixUser != "":
		rec.UnixUser = r.UnixUser
	default:
		rec.Unprivileged = r.Role == roleUser
		if rec.Spec.GetEnvironment() != nil || rec.Spec.Private {
			rec.OwnerSerial = r.record.GetCredential().GetSerial()
		}
	}
}

// ownsWorld reports whether the caller has the name of the world's owner. rec may be nil.
func (r Rights) ownsWorld(rec *musterv1.WorldRecord) bool {
	return rec.GetOwner() != "" && rec.Owner == r.owner() && r.covers(rec.Team)
}

// mayChange reports whether the caller may change a world that it sees.
func (r Rights) mayChange(rec *musterv1.WorldRecord) bool {
	return r.Role == roleOperator || r.Role == roleUser && r.ownsWorld(rec)
}

// permitOwn refuses a user's change of another's world. rec may be nil.
func (r Rights) permitOwn(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	switch {
	case r.Role != roleUser || rec == nil || r.ownsWorld(rec):
		return nil
	case rec.Owner == "":
		return notAllowed("cannot %s world %s: it has no owner, and a user changes only its own worlds; ask an operator", verb, rec.World)
	}
	return notAllowed("cannot %s world %s: it belongs to %s; ask its owner or an operator", verb, rec.World, rec.Owner)
}

// permitName refuses an upsert that would change or replace the world of another. A world that has
// not been created belongs to nobody yet.
func (s *State) permitName(r Rights, q *musterv1.UpsertWorldRequest) *musterv1.Refusal {
	if s.requestedName(q) != q.GetSpec().GetWorld() { // a new, numbered name
		return nil
	}
	rec := s.latestRecord(q.GetSpec().GetWorld())
	if rec.GetSpec() == nil || q.GetAgain() {
		rec = s.latestEnded(q.GetSpec().GetWorld())
	}
	switch {
	case rec.GetSpec() == nil || !r.covers(rec.Team): // the rules between teams decide
		return nil
	case q.GetAgain():
		return cmp.Or(r.permitOwn("rerun", rec), r.permitActAs("rerun", rec))
	case rec.Ended == 0 && !q.GetLabelsOnly() && r.PermitPrivate("create", rec) != nil: // the answer would confirm a guess of its spec
		return privateName("create world", rec)
	case q.GetLabelsOnly() || rec.Ended == 0 && len(q.GetLabels()) > 0:
		return r.permitOwn("change", rec)
	case r.Role == roleUser && !r.ownsWorld(rec):
		return notAllowed("cannot create world %s: the name belongs to %s; choose another name", rec.World, cmp.Or(rec.Owner, "an operator"))
	}
	return nil
}

// permitControl refuses a caller that may not act as the program of a world: run a command beside
// it, replace it, or run it again.
func (s *State) permitControl(r Rights, verb, world string) *musterv1.Refusal {
	rec := s.latestRecord(world)
	if refusal := cmp.Or(s.permitChange(r, verb, world), r.permitActAs(verb, rec)); refusal != nil {
		return refusal
	}
	if r.Role == roleUser && rec.GetSpec().GetExec() != nil && rec.UnixUser == "" && !rec.Unprivileged {
		return notAllowed("cannot %s world %s: you created it as an operator, so it may run as root; create it again", verb, world)
	}
	return nil
}

// permitActAs refuses all but the owner of a world with a Unix user or a submitted environment,
// and the callers that may not read a private one. rec may be nil.
//
// An operator can get any name of its team, by a new invitation for it. So the name alone proves
// nothing: the caller must also have the Unix user, or else the token that created the world.
func (r Rights) permitActAs(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: "
	switch {
	case rec.GetOwner() == "" || rec.UnixUser == "" && rec.Spec.GetEnvironment() == nil:
	case !r.ownsWorld(rec) && rec.UnixUser != "":
		return notAllowed(cannot+"it runs as the Unix user %s; only its owner %s may", verb, rec.World, rec.UnixUser, rec.Owner)
	case !r.ownsWorld(rec):
		return notAllowed(cannot+"it has a submitted environment; only its owner %s may", verb, rec.World, rec.Owner)
	case rec.UnixUser != "" && rec.UnixUser != r.UnixUser:
		return notAllowed(cannot+"it runs as the Unix user %s, which is not yours; submit it again", verb, rec.World, rec.UnixUser)
	case rec.UnixUser == "" && rec.OwnerSerial != r.record.GetCredential().GetSerial():
		return notAllowed(cannot+"its environment was submitted with an earlier token of %s; submit it again", verb, rec.World, rec.Owner)
	}
	return r.PermitPrivate(verb, rec)
}

// mayBeRank reports whether the caller's role lets it join any world.
func (r Rights) mayBeRank() bool { return r.has(roleProc) || r.Role == roleUser }

// isClosedTo reports whether a seat is in a world that a user does not own. Its members may still
// ask about a world that is forgotten.
func (s *State) isClosedTo(r Rights, m id.Seat) bool {
	if r.Role != roleUser {
		return false
	}
	rec := s.latestRecord(m.World)
	return rec != nil && !r.ownsWorld(rec) || rec == nil && s.detached[m] != nil
}

// permitUserJoin lets a user join only living worlds of its own. Any other join would create a
// world without an owner.
func (s *State) permitUserJoin(r Rights, name string) *musterv1.Refusal {
	if w := s.worlds[name]; r.Role != roleUser || w != nil && r.ownsWorld(w.rec) {
		return nil
	}
	return notAllowed("cannot join world %s: a user joins only its own worlds; create the world first, or ask for a token with the role proc", name)
}
