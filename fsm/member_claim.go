package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// A program that a host runs may join as its rank: it claims the rank, and speaks for itself from
// then on. When it leaves, its host speaks for it again.

// joinAssigned applies a join as a rank that a host runs. Only the program of the run may join: it
// has the pass.
func (s *State) joinAssigned(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	m := present.seat()
	if present.assigned() == musterv1.Assignment_STATE_ENDED || !s.hasPass(w, present, j.Pass) {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is run by host %q (incarnation %d): only the program that the host started may join as it", m,
			present.machine(), present.incarnation)
	}
	if out := s.checkJoin(w, j, m); out != nil {
		return out
	}
	if !isLost(present) && hasBegun(present) && !present.isAlive() {
		return refuse(musterv1.Reason_REASON_SUPERSEDED, "%s is already %s: its program can no longer join", m, HealthName(present.health))
	}
	if j.Issued < max(present.extras().claimNumber, s.core.RestoreEpoch) {
		return s.refuseStale(m)
	}
	return s.claim(w, present, j)
}

// claim lets a program speak for its rank. A rank that was lost gets a new incarnation.
func (s *State) claim(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	s.cancelSpawn(w, present)
	rec := present.clone()
	text := "its program, on "
	if isLost(present) {
		s.supersede(w, present)
		rec.incarnation = s.draw()
		rec.setHealth(musterv1.Health_HEALTH_ALIVE, "")
		rec.setFailedActors(nil, 0)
		text = "again, on "
	}
	rec.setAssigned(musterv1.Assignment_STATE_STARTED)
	rec.setTexts("", j.Address, j.Nonce)
	rec.setLabels(j.Labels)
	rec.setHighestOrder(max(rec.highestOrder(), rec.order))
	rec.setClaimed(true, s.core.Number)
	s.putAlive(w, rec)
	s.gather(w, musterv1.Event_KIND_PROC_JOINED, rec, text, "")
	return s.joined(w.rec.Generation, rec)
}

// unclaim gives a rank back to its host when its program leaves. A stop order that the program has
// not answered goes to the host.
func (s *State) unclaim(w *world, present *record) {
	rec := s.returned(present)
	if host := s.hostRecord(s.hostOf(w, rec.rank)); rec.isAlive() && !host.isAlive() {
		rec.setHealth(musterv1.Health_HEALTH_EXPIRED, "its host was lost")
	}
	s.putMember(w, rec, s.core.ClockNs)
	s.emitMember(w, musterv1.Event_KIND_PROC_LEFT, rec, "its program keeps running on "+rec.machine())
	if op, i := s.openTarget(w, rec.ref()); op != nil && op.targets[i].Via == nil {
		s.stopThroughHost(op, w, i)
	}
}
