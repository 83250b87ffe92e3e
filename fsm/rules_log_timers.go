package fsm

import (
	"iter"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Timers: how things happen at a certain time, although the state has no clock of its own.
//
// The state stores no timers. It computes each deadline from its records (Deadline), and the leader
// watches the time:
//
//  1. A new leader reads all deadlines (MemberTimer, DeliveryTimer, OtherTimers).
//  2. A rule that sets a deadline, or makes one earlier, reports it in the effects of its entry
//     (reportTimer). A deadline that becomes later or disappears needs no report: the leader calls
//     Deadline again when the old time has come.
//  3. The leader proposes a command for the deadlines that have passed (Observe). That is Expire
//     for TimerMember, Undeliverable for TimerDelivery, and Due for all other kinds.
//  4. The rule of that command computes the deadline again, since earlier commands may have moved
//     it. It acts only if the time of the entry is later than the deadline (isDue).
//
// Members need time to reconnect to a new leader. So each term begins with a grace. Deadlines such
// as leases, stops, start timeouts and evictions wait for its end (withGrace). This grace is the
// setting of that name, and not the time that a program has to stop.
//
// The timers of worlds are rows of a table, in rules_log_world_timers.go.
//
// Scripts: grace.txt, grace_deadlines.txt, evictions.txt and brake.txt.

// Timer is a deadline on the cluster clock. The deadline may have moved since the Timer was made:
// State.Deadline returns the present one.
type Timer struct {
	AtNs int64
	ID   uint64 // its meaning depends on the kind
	Slot Slot   // only for the timers of members
	Kind TimerKind
}

// TimerKind is the kind of a Timer.
type TimerKind uint8

// Kinds of timers.
const (
	TimerMember       TimerKind = iota // a member's lease, or the retention of a lost host; Slot, ID = incarnation
	TimerStart                         // a world's start timeout; ID = generation
	TimerEviction                      // a world's eviction timeout; ID = generation
	TimerStop                          // a stop operation's deadline; ID = operation
	TimerRetention                     // an ended world's retention; ID = generation
	TimerDelivery                      // a member's oldest pending order; Slot, ID = incarnation
	TimerPause                         // the pause before a world's next attempt; ID = generation
	TimerLost                          // the time for a world's lost ranks to return; ID = generation
	TimerFinish                        // the time for a world's last ranks to complete; ID = generation
	TimerStall                         // the time to find out which rank of a world has stalled; ID = generation
	TimerPlacement                     // the rest of a pass of version 1, due at once; ID = CoreRecord.PlaceFrom
	TimerWarning                       // the warning before a world's time limit; ID = generation
	TimerTimeLimit                     // a world's time limit; ID = generation
	TimerPreemption                    // the time for a preempted world to save; ID = generation
	TimerGrowth                        // the time for an elastic world to save for the first time; ID = generation
	TimerOverstay                      // the end of a stop that was cut for one of its worlds; ID = generation
	TimerIdle                          // the time for which a world may keep hosts without running; ID = generation
	TimerDrain                         // a planned drain; ID = the host's number
	TimerWorldStop                     // the deadline of a world in a stop that it shares with others; ID = generation
	TimerLateHosts                     // the time for which a world avoids its late hosts; ID = generation
	TimerPredecessors                  // the pause of the runs that a world has given up; ID = generation

	timerKinds // the number of kinds
)

// Deadline returns the present deadline of t. A timer is due once the clock has passed its
// deadline, not when the clock reaches it. ok is false if there is nothing to wait for.
func (s *State) Deadline(t Timer) (atNs int64, ok bool) {
	switch t.Kind {
	case TimerMember, TimerDelivery:
		return s.deadlineOfMemberTimer(t)
	case TimerPlacement:
		passResumesHere := s.core.PlaceFrom == t.ID && s.byGeneration[t.ID] != nil
		return 0, passResumesHere && !s.follows(LeaderSchedules)
	case TimerDrain:
		return s.hostAt(uint32(t.ID)).drainAt()
	case TimerStop:
		op := s.stops[t.ID]
		if op == nil || op.rec.Done {
			return 0, false
		}
		return s.withGrace(op.rec.DeadlineNs), true
	default:
		return s.deadlineOfWorldTimer(t)
	}
}

// deadlineOfMemberTimer is Deadline for a TimerMember or a TimerDelivery.
func (s *State) deadlineOfMemberTimer(t Timer) (atNs int64, ok bool) {
	if t.Slot >= s.Slots() {
		return 0, false
	}
	rec := s.recs.at(t.Slot)
	switch {
	case rec == nil || rec.incarnation != t.ID: // the member of the timer is gone
		return 0, false
	case t.Kind == TimerMember && rec.role() == musterv1.Role_ROLE_HOST && !rec.isAlive():
		return s.forgetAt(s.hostAt(rec.rank))
	case !rec.isAlive():
		return 0, false
	case t.Kind == TimerDelivery:
		return s.deliveryDeadline(t.Slot)
	default:
		return s.expiryDeadline(rec, s.lastReport.at(t.Slot)), hasLease(rec)
	}
}

// expiryDeadline returns when the lease of a member ends, given the time of its last report.
func (s *State) expiryDeadline(rec *record, lastReportNs int64) int64 {
	return s.withGrace(lastReportNs + rec.timeouts.GetLeaseNs())
}

// deliveryDeadline returns when a member with pending orders counts as unreachable. Its delivery
// timeout counts from its last report, from when its oldest order became due, or from the end of
// the grace, whichever is latest. So the whole timeout passes under one leader.
func (s *State) deliveryDeadline(slot Slot) (atNs int64, ok bool) {
	rec := s.recs.at(slot)
	orders := s.pending[rec.seat()]
	if len(orders) == 0 || !rec.isAlive() {
		return 0, false
	}
	sinceNs := max(s.lastReport.at(slot), orders[0].dueNs, s.core.GraceUntilNs)
	return sinceNs + rec.timeouts.GetDeliveryNs(), true
}

// deadlineOfWorldTimer is Deadline for the kinds in worldTimers.
func (s *State) deadlineOfWorldTimer(t Timer) (atNs int64, ok bool) {
	row := worldTimerOf(t.Kind)
	if row == nil {
		return 0, false
	}
	rec := s.recordFor(row, t.ID)
	if rec == nil {
		return 0, false
	}
	return row.deadline(s, rec)
}

// The grace.

// beginGrace gives members time to reconnect. It follows a leader change, or a pause of the leader
// that may have made members look for another leader.
func (s *State) beginGrace() {
	s.core.GraceUntilNs = s.core.ClockNs + s.core.Settings.GetGraceNs()
	if s.follows(runsArePaused) {
		s.core.GraceBeganNs = s.core.ClockNs
	}
}

// withGrace postpones a deadline to the end of the latest grace, if that is later. It adds at most
// the length of one grace, however often the leader has changed.
func (s *State) withGrace(deadlineNs int64) int64 {
	latestNs := deadlineNs + s.core.Settings.GetGraceNs()
	return max(deadlineNs, min(s.core.GraceUntilNs, latestNs))
}

// reportTimersInGrace follows a change of the settings during a grace. A shorter grace makes the
// postponed deadlines earlier, so they are reported again. Members are many, so only the postponed
// leases are reported, but all other timers are.
func (s *State) reportTimersInGrace() {
	if s.core.GraceUntilNs <= s.core.ClockNs {
		return
	}
	for slot := range s.Slots() {
		t, ok := s.MemberTimer(slot)
		if !ok {
			continue
		}
		leaseEndNs := s.lastReport.at(slot) + s.recs.at(slot).timeouts.GetLeaseNs()
		if leaseEndNs < s.core.GraceUntilNs {
			s.reportTimer(t)
		}
	}
	for t := range s.OtherTimers() {
		s.reportTimer(t)
	}
}

// How the leader learns deadlines.

// reportTimer reports to the leader a deadline that is new or earlier than before.
func (s *State) reportTimer(t Timer) { s.entry.effects.Timers = append(s.entry.effects.Timers, t) }

// Slots returns the number of slots. MemberTimer and DeliveryTimer accept any slot below it.
func (s *State) Slots() Slot { return Slot(s.recs.len()) }

// MemberTimer returns the end of a member's lease, or when a lost host is forgotten. ok is false if
// the slot has neither.
func (s *State) MemberTimer(slot Slot) (t Timer, ok bool) { return s.slotTimer(TimerMember, slot) }

// DeliveryTimer returns the deadline of a member's oldest pending order. ok is false if the member
// has none.
func (s *State) DeliveryTimer(slot Slot) (t Timer, ok bool) {
	if s.pendingCount == 0 {
		return Timer{}, false
	}
	return s.slotTimer(TimerDelivery, slot)
}

// slotTimer returns a timer of the member that is in a slot at present.
func (s *State) slotTimer(kind TimerKind, slot Slot) (t Timer, ok bool) {
	rec := s.recs.at(slot)
	if rec == nil {
		return Timer{}, false
	}
	t = Timer{Kind: kind, Slot: slot, ID: rec.incarnation}
	t.AtNs, ok = s.Deadline(t)
	return t, ok
}

// OtherTimers yields the deadlines that do not belong to members.
func (s *State) OtherTimers() iter.Seq[Timer] {
	return func(yield func(Timer) bool) {
		for generation, w := range sorted(s.byGeneration) {
			if !s.yieldWorldTimers(w.rec, false, yield) {
				return
			}
			if !s.yieldTimer(Timer{Kind: TimerPlacement, ID: generation}, yield) {
				return
			}
		}
		for operation := range sorted(s.stops) {
			if !s.yieldTimer(Timer{Kind: TimerStop, ID: operation}, yield) {
				return
			}
		}
		for number, h := range sorted(s.pool.hosts) {
			if h.awaitsDrain() && !s.yieldTimer(Timer{Kind: TimerDrain, ID: uint64(number)}, yield) {
				return
			}
		}
		for _, rec := range s.ended {
			if !s.yieldWorldTimers(rec, true, yield) {
				return
			}
		}
	}
}

// yieldWorldTimers yields the deadlines of a living or an ended world. It returns false as soon as
// yield does.
func (s *State) yieldWorldTimers(rec *musterv1.WorldRecord, ended bool, yield func(Timer) bool) bool {
	for i := range worldTimers {
		row := &worldTimers[i]
		if row.ofEnded != ended {
			continue
		}
		atNs, ok := row.deadline(s, rec)
		if !ok {
			continue
		}
		if !yield(Timer{AtNs: atNs, Kind: row.kind, ID: rec.Generation}) {
			return false
		}
	}
	return true
}

// yieldTimer yields t at its present deadline, if it has one. It returns false if yield does.
func (s *State) yieldTimer(t Timer, yield func(Timer) bool) bool {
	atNs, ok := s.Deadline(t)
	if !ok {
		return true
	}
	t.AtNs = atNs
	return yield(t)
}

// Deadlines that have passed.

// applyDue acts on the deadlines that the leader has seen pass, unless they have moved since. The
// order of the steps is part of the rules.
func (s *State) applyDue(d *musterv1.Due) *musterv1.Outcome {
	const living, ended = false, true
	s.applyWorldTimers(d, living)
	s.beginDueDrains(d.Drains)
	for _, operation := range d.Stops {
		if s.isDue(TimerStop, operation) {
			s.stopTimedOut(s.stops[operation])
		}
	}
	s.applyWorldTimers(d, ended)
	// The state has no deadline for a Detached member. Only the leader knows that its session is gone.
	for _, p := range d.Detached {
		if s.IsDetached(p) {
			s.dropDetached(id.SeatOf(p))
			s.targetDone(nil, p, "its session ended")
		}
	}
	if s.isDue(TimerPlacement, d.PlaceFrom) {
		s.settle() // a pass needs settled worlds, and settling may itself start a new pass
		s.resumePlacement()
	}
	return &musterv1.Outcome{}
}

// isDue reports whether a deadline has passed by the time of the entry.
func (s *State) isDue(kind TimerKind, timerID uint64) bool {
	atNs, ok := s.Deadline(Timer{Kind: kind, ID: timerID})
	return ok && s.entry.stampNs > atNs
}
