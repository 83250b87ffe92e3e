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

// The mass-expiry brake: if many agents fall silent at once, the network is more likely at fault
// than every agent. While the brake is on, no member expires, no order is undeliverable and no
// world is evicted. An operator releases the brake, or it is released after one lease. It is armed
// again when few agents are silent.

// Brake returns the state of the brake. The caller must not change it.
func (s *State) Brake() *musterv1.Brake {
	if s.core.Brake == nil {
		return &musterv1.Brake{}
	}
	return s.core.Brake
}

// Braked reports whether the brake is on.
func (s *State) Braked() bool { return s.core.Brake.GetState() == musterv1.Brake_STATE_ON }

// IsMassSilence reports whether so many agents are silent that the brake must be on.
func (s *State) IsMassSilence(agents, silent uint32) bool {
	settings := s.core.Settings
	return silent > 0 && silent >= settings.GetBrakeMinimum() && uint64(silent)*100 > uint64(settings.GetBrakePercent())*uint64(agents)
}

// IsQuiet reports whether so few agents are silent that a released brake can be armed again: less
// than half the share of a mass silence.
func (s *State) IsQuiet(agents, silent uint32) bool {
	return agents == 0 || uint64(silent)*200 < uint64(s.core.Settings.GetBrakePercent())*uint64(agents)
}

// BrakeEnds returns the clock after which a brake that is on is released.
func (s *State) BrakeEnds() int64 {
	return s.withGrace(s.core.Brake.GetSinceNs() + s.core.Settings.GetTimeouts().GetLeaseNs())
}

// applyBrake moves the brake as the leader's count of silent agents requires, if that is still
// allowed.
func (s *State) applyBrake(c *musterv1.BrakeChange) *musterv1.Outcome {
	state := s.Brake().State
	counts := fmt.Sprintf("%d of %d agents are silent", c.GetSilent(), c.GetAgents())
	switch c.GetTo() {
	case musterv1.Brake_STATE_ON:
		if state == musterv1.Brake_STATE_UNSPECIFIED && s.IsMassSilence(c.GetAgents(), c.GetSilent()) {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), fmt.Sprintf("%s: no member expires for %v, unless the alarm is released",
				counts, nanoseconds(s.core.Settings.GetTimeouts().GetLeaseNs())))
		}
	case musterv1.Brake_STATE_RELEASED:
		if state == musterv1.Brake_STATE_ON && s.entry.stampNs > s.BrakeEnds() {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), "after one lease: silent members expire")
		}
	default:
		if state == musterv1.Brake_STATE_RELEASED && s.IsQuiet(c.GetAgents(), c.GetSilent()) {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), counts)
		}
	}
	return &musterv1.Outcome{}
}

// applyReleaseAlarm releases the brake.
func (s *State) applyReleaseAlarm(q *musterv1.ReleaseAlarmRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if !s.Braked() {
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "the mass-expiry brake is not on: there is nothing to release")
		}
		s.setBrake(musterv1.Brake_STATE_RELEASED, s.core.Brake.Agents, s.core.Brake.Silent, "by an operator: silent members expire")
		return &musterv1.Outcome{Body: &musterv1.Outcome_ReleaseAlarm{ReleaseAlarm: &musterv1.ReleaseAlarmResponse{
			Brake: s.core.Brake, Number: s.core.Number,
		}}}
	})
}

func (s *State) setBrake(to musterv1.Brake_State, agents, silent uint32, why string) {
	s.core.Brake = &musterv1.Brake{State: to, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Silent: silent, Agents: agents}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_BRAKE, Text: BrakeName(to) + ": " + why})
}

// BrakeName returns a state of the brake as the command line shows it.
func BrakeName(state musterv1.Brake_State) string {
	switch state {
	case musterv1.Brake_STATE_ON:
		return "on"
	case musterv1.Brake_STATE_RELEASED:
		return "released"
	}
	return "armed"
}
