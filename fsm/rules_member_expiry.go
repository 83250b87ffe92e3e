package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file gives up members that no longer respond. Such a member is lost. The leader watches two
// deadlines of each member, and proposes a command when one has passed:
//
//	deadline                                    command        health of the member
//	its lease, since its last report            Expire         Expired
//	the delivery of its oldest pending order    Undeliverable  ConnectionFailure
//
// A report or a grace may have moved the deadline meanwhile, so the rules check it again. Both
// deadlines are computed in rules_log_timers.go.
//
// A lost member keeps its seat and its record, and gets the verdict EXPIRED. It returns by joining
// again. The loss of a member that manages the system stops the system.
//
// A hosted rank has no lease of its own, unless its program has joined:
//
//   - If the program has not joined, the rank is lost with its host. It returns when that host
//     reports the program again (rules_member_runs.go).
//   - If the program has joined, the rank outlives the loss of its host, and is lost by its own
//     deadlines. Once both are lost, in either order, the program no longer counts as joined.
//
// A lost host also gives up each place in which it has accepted no rank.
//
// The mass-expiry brake, at the end of this file, suspends both commands.
//
// Scripts in testdata: hosts_lost.txt, hosts_lost_before_start.txt, hosts_failover.txt,
// hosts_forgotten.txt, managing_proc.txt, grace.txt, brake.txt.

// applyExpire expires the members whose leases have run out. It skips a member that has reported
// since the leader checked, or that a grace covers. The timer of a host that is no longer Alive
// measures its retention instead, so such a host is forgotten here.
func (s *State) applyExpire(e *musterv1.Expire) *musterv1.Outcome {
	if s.Braked() {
		return &musterv1.Outcome{}
	}
	var lost []*record
	for _, p := range e.Procs {
		slot, rec := s.lookup(id.SeatOf(p))
		deadline, ok := s.Deadline(Timer{Kind: TimerMember, Slot: slot, ID: p.GetIncarnation()})
		if rec == nil || !ok || s.entry.stampNs <= deadline {
			continue
		}
		if !rec.isAlive() { // a host that was lost, or whose record was kept when it left
			why := fmt.Sprintf("was forgotten: it was away for %v", nanoseconds(s.core.Settings.RetentionNs))
			s.removeHost(s.hostAt(rec.rank), why)
			continue
		}
		cause := fmt.Sprintf("silent for longer than its lease of %v", nanoseconds(rec.timeouts.GetLeaseNs()))
		lost = append(lost, s.loseMember(slot, rec, musterv1.Health_HEALTH_EXPIRED, cause)...)
		s.entry.effects.Expired++
	}
	s.emitLost(musterv1.Event_KIND_PROC_EXPIRED, "expired", lost)
	return &musterv1.Outcome{}
}

// applyUndeliverable gives up the members that have neither confirmed an order in time nor
// reported. It skips an order that is no longer the oldest pending order of that incarnation.
func (s *State) applyUndeliverable(u *musterv1.Undeliverable) *musterv1.Outcome {
	if s.Braked() {
		return &musterv1.Outcome{}
	}
	for _, overdue := range u.GetOrders() {
		m := id.SeatOf(overdue.GetProc())
		slot, rec := s.lookup(m)
		if rec == nil || rec.incarnation != overdue.GetProc().GetIncarnation() {
			continue
		}
		if orders := s.pending[m]; len(orders) == 0 || orders[0].id != overdue.GetOrder() {
			continue
		}
		if deadline, ok := s.deliveryDeadline(slot); !ok || s.entry.stampNs <= deadline {
			continue
		}
		cause := fmt.Sprintf("order %d could not be delivered within %v",
			overdue.GetOrder(), nanoseconds(rec.timeouts.GetDeliveryNs()))
		lost := s.loseMember(slot, rec, musterv1.Health_HEALTH_CONNECTION_FAILURE, cause)
		s.emitLost(musterv1.Event_KIND_UNDELIVERABLE, "become unreachable", lost)
	}
	return &musterv1.Outcome{}
}

// loseMember stores a member that no longer responds. It returns the new record of the member and,
// for a host, those of the ranks that are lost with it.
func (s *State) loseMember(slot Slot, present *record, health musterv1.Health, cause string) []*record {
	if present.role() == musterv1.Role_ROLE_HOST {
		return s.loseHostAndRanks(slot, present, health, cause)
	}
	s.sendVerdict(present.ref(), musterv1.Verdict_KIND_EXPIRED, 0)
	w := s.worlds[present.world()]
	text := fmt.Sprintf("rank %d on %s: %s", present.rank, present.machine(), cause)
	rec := s.loseWorker(w, slot, present, health, cause, text)
	outcome := "expired"
	if health == musterv1.Health_HEALTH_CONNECTION_FAILURE {
		outcome = "could not be reached"
	}
	s.targetLost(w, rec, outcome)
	return []*record{rec}
}

// loseHostAndRanks is loseMember for a host.
func (s *State) loseHostAndRanks(slot Slot, present *record, health musterv1.Health, cause string) []*record {
	h := s.hostAt(present.rank)
	cause = s.lostHostText(h, cause) // the cluster may have refused the credential of the agent

	// A lost host offers no room, so the indexes of the pool change with its record.
	s.withdrawRoom(h)
	rec := present.clone()
	rec.setHealth(health, cause)
	s.replaceMember(s.pool.members, slot, rec)
	s.offerRoom(h)

	s.sendVerdict(rec.ref(), musterv1.Verdict_KIND_EXPIRED, 0)
	s.hostTargetsDone(h, true)
	s.armForgetHost(h)
	s.endWaitsOnLostHost(h)

	lost := []*record{rec}
	text := fmt.Sprintf("host %s was lost: %s", h.name, cause)
	for m, w := range s.ranksOn(h) {
		rankSlot, rank := s.lookup(m)
		if !rank.isHosted() {
			continue
		}
		if w.rec.Stop != 0 {
			s.giveUpRun(w, rank)
		}
		if rank.programJoined {
			if isLost(rank) { // the program was lost before its host
				s.replaceMember(w, rankSlot, s.handedBackToHost(rank))
			}
		} else if rank.isAlive() || s.awaitsStart(rank) {
			lost = append(lost, s.loseWorker(w, rankSlot, rank, health, "its host was lost: "+cause, text))
		}
	}
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		s.blameLostHost(w, h, text)
		s.refundWaitForLostHost(w, p)
		s.takeBackPlace(w, p)
	}
	return lost
}

// awaitsStart reports whether a host has accepted a rank and has not started it yet. Under older
// rules it returns false, so such a rank is not lost with its host.
func (s *State) awaitsStart(rec *record) bool {
	return s.follows(startingRankIsLostWithHost) &&
		rec.assigned() == musterv1.Assignment_STATE_ACCEPTED && !hasBegun(rec)
}

// loseWorker stores a worker as lost, and returns its new record. The record gets cause. If the
// loss begins the trouble of w, the first cause of w gets text.
func (s *State) loseWorker(w *world, slot Slot, present *record, health musterv1.Health, cause, text string) *record {
	rec := present.clone()
	host := s.hostRecord(s.hostOf(w, rec.rank))
	if rec.programJoined && !host.isAlive() { // the host was lost before the program
		rec = s.handedBackToHost(rec)
	}
	rec.setHealth(health, clip(cause))
	s.replaceMember(w, slot, rec)
	s.noteCause(w, rec, nil, text)
	return rec
}

// emitLost emits the events for members that were lost together. It sorts them by seat, and
// neighbours with the same world and cause share an event. what is the verb, such as "expired".
func (s *State) emitLost(kind musterv1.Event_Kind, what string, lost []*record) {
	slices.SortFunc(lost, func(a, b *record) int { return a.seat().Compare(b.seat()) })
	for len(lost) > 0 {
		n := 1
		for n < len(lost) && s.areLostAlike(lost[0], lost[n]) {
			n++
		}
		s.emitLostAlike(kind, what, lost[:n])
		lost = lost[n:]
	}
}

// areLostAlike reports whether two lost members may share an event. Under older rules, members with
// different causes share an event, which names the cause of the first.
func (s *State) areLostAlike(a, b *record) bool {
	if a.world() != b.world() || a.role() != b.role() {
		return false
	}
	return a.cause() == b.cause() || !s.follows(lostEventsSplitByCause)
}

// emitLostAlike emits one event for some lost members. It then stops the system if one of them has
// managed it.
func (s *State) emitLostAlike(kind musterv1.Event_Kind, what string, lost []*record) {
	first := lost[0]
	w := s.worldOrPool(first.seat())
	e, machines := eventOfMembers(w.rec, kind, lost...)
	var text string
	if first.role() == musterv1.Role_ROLE_HOST {
		text = fmt.Sprintf("host %s %s: %s", printNames(machines), what, first.cause())
	} else {
		ranks := make([]uint32, len(lost))
		for i, rec := range lost {
			ranks[i] = rec.rank
		}
		text = fmt.Sprintf("%s %s on %s: %s", printRanks(ranks), what, printNames(machines), first.cause())
	}
	e.Text = text
	s.emit(e)
	s.noteUnhealthyReason(w, text)
	for _, rec := range lost {
		s.stopSystemIfManager(rec, "has "+what)
	}
}

// stopSystemIfManager stops the system if rec, which is lost or has failed, has managed it. The
// argument what describes the fate of rec, such as "has expired".
func (s *State) stopSystemIfManager(rec *record, what string) {
	if rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM && s.core.Phase == musterv1.Phase_PHASE_RUNNING {
		s.stopEverything(0, fmt.Sprintf("%s, which manages the system, %s", rec.seat(), what))
	}
}

// The mass-expiry brake. If many agents fall silent at once, the network is more likely at fault
// than every agent. While the brake is on, no member expires, no order is undeliverable and no
// world is evicted. The leader counts the silent agents, and proposes these changes:
//
//	from      to        when
//	armed     on        many agents are silent (IsMassSilence)
//	on        released  one lease has passed (BrakeEnds); an operator can release it earlier
//	released  armed     few agents are silent (IsQuiet)
//
// A released brake must be armed before it can go on again, so agents that are really dead do
// expire. The state "armed" is Brake_STATE_UNSPECIFIED.

// applyBrake applies a change that the leader proposes, if the table above still allows it.
func (s *State) applyBrake(c *musterv1.BrakeChange) *musterv1.Outcome {
	from, to := s.Brake().State, c.GetTo()
	agents, silent := c.GetAgents(), c.GetSilent()
	counts := fmt.Sprintf("%d of %d agents are silent", silent, agents)
	switch to {
	case musterv1.Brake_STATE_ON:
		if from == musterv1.Brake_STATE_UNSPECIFIED && s.IsMassSilence(agents, silent) {
			lease := nanoseconds(s.core.Settings.GetTimeouts().GetLeaseNs())
			why := fmt.Sprintf("%s: no member expires for %v, unless the alarm is released", counts, lease)
			s.setBrake(to, agents, silent, why)
		}
	case musterv1.Brake_STATE_RELEASED:
		if from == musterv1.Brake_STATE_ON && s.entry.stampNs > s.BrakeEnds() {
			s.setBrake(to, agents, silent, "after one lease: silent members expire")
		}
	default: // to armed
		if from == musterv1.Brake_STATE_RELEASED && s.IsQuiet(agents, silent) {
			s.setBrake(to, agents, silent, counts)
		}
	}
	return &musterv1.Outcome{}
}

// applyReleaseAlarm releases the brake at the request of an operator.
func (s *State) applyReleaseAlarm(q *musterv1.ReleaseAlarmRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if q.GetNewCluster() && s.follows(strangersKeepRanks) {
			return s.declareNew()
		}
		if !s.Braked() {
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"the mass-expiry brake is not on: there is nothing to release")
		}
		agents, silent := s.core.Brake.Agents, s.core.Brake.Silent
		s.setBrake(musterv1.Brake_STATE_RELEASED, agents, silent, "by an operator: silent members expire")
		answer := &musterv1.ReleaseAlarmResponse{Brake: s.core.Brake, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_ReleaseAlarm{ReleaseAlarm: answer}}
	})
}

// setBrake stores a new state of the brake, and emits its event.
func (s *State) setBrake(to musterv1.Brake_State, agents, silent uint32, why string) {
	s.core.Brake = &musterv1.Brake{
		State:       to,
		SinceNs:     s.core.ClockNs,
		SinceUnixMs: s.entry.wallMs,
		Silent:      silent,
		Agents:      agents,
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_BRAKE, Text: BrakeName(to) + ": " + why})
}

// Brake returns the state of the brake. The caller must not change it.
func (s *State) Brake() *musterv1.Brake {
	if s.core.Brake == nil {
		return &musterv1.Brake{}
	}
	return s.core.Brake
}

// Braked reports whether the brake is on.
func (s *State) Braked() bool { return s.core.Brake.GetState() == musterv1.Brake_STATE_ON }

// IsMassSilence reports whether so many agents are silent that an armed brake must go on. They must
// reach the minimum in the settings, and exceed the percentage there.
func (s *State) IsMassSilence(agents, silent uint32) bool {
	settings := s.core.Settings
	if silent == 0 || silent < settings.GetBrakeMinimum() {
		return false
	}
	return uint64(silent)*100 > uint64(settings.GetBrakePercent())*uint64(agents)
}

// BrakeEnds returns the clock after which a brake that is on is released.
func (s *State) BrakeEnds() int64 {
	return s.withGrace(s.core.Brake.GetSinceNs() + s.core.Settings.GetTimeouts().GetLeaseNs())
}

// IsQuiet reports whether so few agents are silent that a released brake can be armed again. They
// must be fewer than half the percentage of a mass silence.
func (s *State) IsQuiet(agents, silent uint32) bool {
	return agents == 0 || uint64(silent)*200 < uint64(s.core.Settings.GetBrakePercent())*uint64(agents)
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
