package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Detached members only have an address. They belong to no world and are not supervised.

// maxDetached bounds the number of Detached members.
const maxDetached = 1 << 17

// joinDetached stores the caller as a Detached member.
func (s *State) joinDetached(j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is a member of its world (incarnation %d): a detached member cannot take its place", m, present.incarnation)
	}
	removed := s.core.LastDetachedRemoval
	present := s.detached[m]
	if present != nil {
		removed = present.incarnation
	}
	if removed > j.Issued {
		return s.refuseStale(m)
	}
	if present == nil && len(s.detached) >= maxDetached {
		return refuse(musterv1.Reason_REASON_FULL, "there are %d detached members: let some leave", len(s.detached))
	}
	if present == nil {
		held := countOf(s.detached, func(rec *record) string { return rec.extras().team })
		if out := s.checkShare("detached members", 1, len(s.detached), maxDetached, held); out != nil {
			return out
		}
	}
	if present != nil {
		s.verdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
	rec := s.recordOfJoin(m, musterv1.Mode_MODE_DETACHED, j, s.core.Settings.GetTimeouts())
	rec.setTeam(s.entry.rights.Team)
	s.putDetached(rec)
	return s.joined(0, rec)
}

// supersedeDetached takes a seat from its Detached member, if it has one.
func (s *State) supersedeDetached(m id.Seat) {
	if old := s.detached[m]; old != nil {
		s.dropDetached(m)
		s.verdict(old.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
}

func (s *State) putDetached(rec *record) {
	if hasMoved(s.detached[rec.seat()], rec) {
		s.moved(rec)
	}
	s.keepDetached(rec)
	s.entry.digest.detached(rec)
}

// keepDetached is the part of putDetached that loading needs, too.
func (s *State) keepDetached(rec *record) {
	s.detached[rec.seat()] = rec
	s.inOrder.Set(rec.seat())
}

func (s *State) dropDetached(m id.Seat) {
	rec := s.detached[m]
	delete(s.detached, m)
	s.inOrder.Delete(m)
	s.setPending(m, nil)
	s.core.LastDetachedRemoval = s.core.Number
	s.moved(rec)
	s.entry.digest.dropped("detached", rec.ref())
}
