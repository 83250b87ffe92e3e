package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// applyExpire expires members whose leases have run out. A member that has reported since the
// leader looked, or that a grace covers, keeps its seat.
func (s *State) applyExpire(e *musterv1.Expire) *musterv1.Outcome {
	if s.Braked() {
		return &musterv1.Outcome{}
	}
	var lost []*record
	for _, p := range e.Procs {
		slot, rec := s.lookup(id.SeatOf(p))
		at, ok := s.Deadline(Timer{Kind: TimerMember, Slot: slot, ID: p.GetIncarnation()})
		if rec == nil || !ok || s.entry.stampNs <= at {
			continue
		}
		if !rec.isAlive() { // a host that was lost, or has left while it was closed
			s.removeHost(s.hostAt(rec.rank), fmt.Sprintf("was forgotten: it was away for %v", nanoseconds(s.core.Settings.RetentionNs)))
			continue
		}
		cause := fmt.Sprintf("silent for longer than its lease of %v", nanoseconds(rec.timeouts.GetLeaseNs()))
		lost = append(lost, s.loseMember(slot, rec, musterv1.Health_HEALTH_EXPIRED, cause)...)
		s.entry.effects.Expired++
	}
	s.emitLost(musterv1.Event_KIND_PROC_EXPIRED, "expired", lost)
	return &musterv1.Outcome{}
}

// emitLost reports members that were lost together, with an event for each world and cause.
func (s *State) emitLost(kind musterv1.Event_Kind, what string, lost []*record) {
	slices.SortFunc(lost, func(a, b *record) int { return a.seat().Compare(b.seat()) })
	for len(lost) > 0 {
		first, n := lost[0], 0
		var ranks []uint32
		alike := func(rec *record) bool {
			return rec.world() == first.world() && rec.role() == first.role() && (rec.cause() == first.cause() || !s.follows(lostEventsSplitByCause))
		}
		for ; n < len(lost) && alike(lost[n]); n++ {
			ranks = append(ranks, lost[n].rank)
		}
		w := s.home(first.seat())
		e, machines := eventOf(w.rec, kind, lost[:n]...)
		text := fmt.Sprintf("%s %s on %s: %s", printRanks(ranks), what, printNames(machines), first.cause())
		if first.role() == musterv1.Role_ROLE_HOST {
			text = fmt.Sprintf("host %s %s: %s", printNames(machines), what, first.cause())
		}
		e.Text = text
		s.emit(e)
		s.because(w, text)
		for _, rec := range lost[:n] {
			s.managerLost(rec, "has "+what)
		}
		lost = lost[n:]
	}
}

// applyUndeliverable marks members that have neither confirmed an order in time nor reported.
func (s *State) applyUndeliverable(u *musterv1.Undeliverable) *musterv1.Outcome {
	if s.Braked() {
		return &musterv1.Outcome{}
	}
	for _, o := range u.GetOrders() {
		m := id.SeatOf(o.GetProc())
		slot, rec := s.lookup(m)
		orders := s.pending[m]
		if rec == nil || rec.incarnation != o.GetProc().GetIncarnation() || len(orders) == 0 || orders[0].id != o.GetOrder() {
			continue
		}
		if at, ok := s.deliveryDeadline(slot); !ok || s.entry.stampNs <= at {
			continue
		}
		cause := fmt.Sprintf("order %d could not be delivered within %v", o.GetOrder(), nanoseconds(rec.timeouts.GetDeliveryNs()))
		s.emitLost(musterv1.Event_KIND_UNDELIVERABLE, "become unreachable", s.loseMember(slot, rec, musterv1.Health_HEALTH_CONNECTION_FAILURE, cause))
	}
	return &musterv1.Outcome{}
}

// loseMember stores a member that no longer responds, and for a host the ranks that it runs. It
// returns all of them.
func (s *State) loseMember(slot Slot, present *record, health musterv1.Health, cause string) (lost []*record) {
	if present.role() != musterv1.Role_ROLE_HOST {
		s.verdict(present.ref(), musterv1.Verdict_KIND_EXPIRED, 0)
		w, outcome := s.worlds[present.world()], "expired"
		if health == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			outcome = "could not be reached"
		}
		rec := s.loseProc(w, slot, present, health, cause, fmt.Sprintf("rank %d on %s: %s", present.rank, present.machine(), cause))
		s.targetDone(w, rec.ref(), outcome)
		return []*record{rec}
	}
	h := s.hostAt(present.rank)
	cause = s.blameRefusal(h, cause)
	s.withdraw(h)
	rec := present.clone()
	rec.setHealth(health, cause)
	s.replaceMember(s.pool.members, slot, rec)
	s.offer(h)
	s.verdict(rec.ref(), musterv1.Verdict_KIND_EXPIRED, 0)
	s.hostTargetsDone(h, true)
	s.forgetLater(h)
	lost = append(lost, rec)
	text := fmt.Sprintf("host %s was lost: %s", h.name, cause)
	for m, w := range s.ranksOn(h) {
		switch slot, rank := s.lookup(m); {
		case rank.isHosted() && !rank.claimed && (rank.isAlive() || s.awaitsStart(rank)):
			lost = append(lost, s.loseProc(w, slot, rank, health, "its host was lost: "+cause, text))
		case rank.isHosted() && rank.claimed && isLost(rank):
			s.replaceMember(w, slot, s.returned(rank))
		}
	}
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		s.blameHost(w, h, text)
		s.takeBack(w, p)
	}
	return lost
}

// awaitsStart reports whether a host has accepted a rank and not started it yet.
func (s *State) awaitsStart(rec *record) bool {
	return s.follows(startingRankIsLostWithHost) && rec.assigned() == musterv1.Assignment_STATE_ACCEPTED && !hasBegun(rec)
}

// returned returns a copy of a rank whose program no longer speaks for it.
func (s *State) returned(present *record) *record {
	rec := present.clone()
	rec.setClaimed(false, s.core.Number)
	rec.setTexts(rec.key(), rec.address(), nil)
	return rec
}

// loseProc stores a proc that no longer responds. text describes that if it begins w's trouble.
func (s *State) loseProc(w *world, slot Slot, present *record, health musterv1.Health, cause, text string) *record {
	rec := present.clone()
	if h := s.hostOf(w, rec.rank); rec.claimed && !s.hostRecord(h).isAlive() {
		rec = s.returned(rec) // both were lost
	}
	rec.setHealth(health, clip(cause))
	s.replaceMember(w, slot, rec)
	s.noteCause(w, rec, nil, text)
	return rec
}
