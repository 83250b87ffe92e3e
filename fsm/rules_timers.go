package fsm

import (
	"iter"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// TimerKind is the kind of a Timer.
type TimerKind uint8

// Kinds of timers.
const (
	TimerMember     TimerKind = iota // a member's lease; Slot, ID = incarnation
	TimerStart                       // a world's start timeout; ID = generation
	TimerEviction                    // a world's eviction timeout; ID = generation
	TimerStop                        // a stop operation's deadline; ID = operation
	TimerRetention                   // an ended world's retention; ID = generation
	TimerDelivery                    // a member's oldest pending order; Slot, ID = incarnation
	TimerPause                       // the pause before a world's next attempt; ID = generation
	TimerLost                        // the time for a world's lost ranks to return; ID = generation
	TimerFinish                      // the time for a world's last ranks to complete; ID = generation
	TimerStall                       // the time to find out which rank of a world has stalled; ID = generation
	TimerPlacement                   // the rest of a pass over the waiting worlds, due at once; ID = CoreRecord.PlaceFrom
	TimerWarning                     // the warning before a world's time limit; ID = generation
	TimerTimeLimit                   // a world's time limit; ID = generation
	TimerPreemption                  // the time for a preempted world to save; ID = generation
	TimerGrowth                      // the time for an elastic world to save for the first time; ID = generation
	TimerOverstay                    // the end of a stop that was cut for one of its worlds; ID = generation
	TimerIdle                        // the time for which a world may keep hosts without running; ID = generation
	TimerDrain                       // a planned drain; ID = the host's number

	timerKinds // the number of kinds
)

// Timer is a deadline on the cluster clock. It may have moved since it was made: State.Deadline
// returns the present one.
type Timer struct {
	AtNs int64
	ID   uint64
	Slot Slot
	Kind TimerKind
}

// timer reports to the leader a deadline that is new or earlier than before.
func (s *State) timer(t Timer) { s.entry.effects.Timers = append(s.entry.effects.Timers, t) }

// beginGrace gives members time to reconnect after a leader change, or after a pause of the leader
// that may have made them look for another one.
func (s *State) beginGrace() {
	s.core.GraceUntilNs = s.core.ClockNs + s.core.Settings.GetGraceNs()
}

// withGrace moves a deadline within the present grace to the end of that grace. It adds at most one
// grace, however often the leader has changed.
func (s *State) withGrace(deadlineNs int64) int64 {
	return max(deadlineNs, min(s.core.GraceUntilNs, deadlineNs+s.core.Settings.GetGraceNs()))
}

// expiryDeadline returns when the lease ends of a member that reported last at a time.
func (s *State) expiryDeadline(rec *record, last int64) int64 {
	return s.withGrace(last + rec.timeouts.GetLeaseNs())
}

// graceTimers reports the deadlines within the present grace after a change of the settings, which
// may have made them earlier.
func (s *State) graceTimers() {
	if s.core.GraceUntilNs <= s.core.ClockNs {
		return
	}
	for slot := range s.Slots() {
		if t, ok := s.MemberTimer(slot); ok && s.lastReport.at(slot)+s.recs.at(slot).timeouts.GetLeaseNs() < s.core.GraceUntilNs {
			s.timer(t)
		}
	}
	for t := range s.OtherTimers() {
		s.timer(t)
	}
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

// yieldWorldTimers yields the deadlines of a living or an ended world. It returns false if the walk
// must end.
func (s *State) yieldWorldTimers(rec *musterv1.WorldRecord, ended bool, yield func(Timer) bool) bool {
	for i := range worldTimers {
		row := &worldTimers[i]
		if row.ofEnded != ended {
			continue
		}
		if at, ok := row.deadline(s, rec); ok && !yield(Timer{AtNs: at, Kind: row.kind, ID: rec.Generation}) {
			return false
		}
	}
	return true
}

// yieldTimer yields t at its present deadline, if it has one. It returns false if the walk must
// end.
func (s *State) yieldTimer(t Timer, yield func(Timer) bool) bool {
	at, ok := s.Deadline(t)
	t.AtNs = at
	return !ok || yield(t)
}

// Slots returns the number of slots. MemberTimer and DeliveryTimer accept any slot below it.
func (s *State) Slots() Slot { return Slot(s.recs.len()) }

// MemberTimer returns the end of a member's lease, or when a lost host is forgotten; ok is false if
// the slot has neither.
func (s *State) MemberTimer(slot Slot) (t Timer, ok bool) { return s.slotTimer(TimerMember, slot) }

// DeliveryTimer returns the deadline of a member's oldest pending order; ok is false if it has
// none.
func (s *State) DeliveryTimer(slot Slot) (t Timer, ok bool) {
	if s.pendingCount == 0 {
		return Timer{}, false
	}
	return s.slotTimer(TimerDelivery, slot)
}

func (s *State) slotTimer(kind TimerKind, slot Slot) (t Timer, ok bool) {
	rec := s.recs.at(slot)
	if rec == nil {
		return Timer{}, false
	}
	t = Timer{Kind: kind, Slot: slot, ID: rec.incarnation}
	t.AtNs, ok = s.Deadline(t)
	return t, ok
}

// Deadline returns the present deadline of t. It is due once the clock has passed that, not when
// the clock reaches it. ok is false if there is nothing to wait for.
func (s *State) Deadline(t Timer) (atNs int64, ok bool) {
	switch t.Kind {
	case TimerMember, TimerDelivery:
		if t.Slot >= s.Slots() {
			return 0, false
		}
		rec := s.recs.at(t.Slot)
		if rec == nil || rec.incarnation != t.ID {
			return 0, false
		}
		if t.Kind == TimerMember && rec.role() == musterv1.Role_ROLE_HOST && !rec.isAlive() {
			return s.forgetAt(s.hostAt(rec.rank))
		}
		if !rec.isAlive() {
			return 0, false
		}
		if t.Kind == TimerDelivery {
			return s.deliveryDeadline(t.Slot)
		}
		return s.expiryDeadline(rec, s.lastReport.at(t.Slot)), hasLease(rec)
	case TimerPlacement:
		return 0, s.core.PlaceFrom == t.ID && s.byGeneration[t.ID] != nil && !s.follows(LeaderSchedules)
	case TimerDrain:
		return s.hostAt(uint32(t.ID)).drainAt()
	case TimerStop:
		if op := s.stops[t.ID]; op != nil && !op.rec.Done {
			return s.withGrace(op.rec.DeadlineNs), true
		}
	default:
		if row := worldTimerOf(t.Kind); row != nil {
			if rec := s.recordFor(row, t.ID); rec != nil {
				return row.deadline(s, rec)
			}
		}
	}
	return 0, false
}

// deliveryDeadline returns when a member counts as unreachable: its oldest order was not confirmed,
// and it has not reported, for its delivery timeout under one leader.
func (s *State) deliveryDeadline(slot Slot) (atNs int64, ok bool) {
	rec := s.recs.at(slot)
	orders := s.pending[rec.seat()]
	if len(orders) == 0 || !rec.isAlive() {
		return 0, false
	}
	return max(s.lastReport.at(slot), orders[0].dueNs, s.core.GraceUntilNs) + rec.timeouts.GetDeliveryNs(), true
}

// applyDue applies the deadlines that the leader has seen pass, unless something has moved them
// since.
func (s *State) applyDue(d *musterv1.Due) *musterv1.Outcome {
	s.applyWorldTimers(d, false)
	s.beginDueDrains(d.Drains)
	for _, operation := range d.Stops {
		if s.isDue(TimerStop, operation) {
			s.stopTimedOut(s.stops[operation])
		}
	}
	s.applyWorldTimers(d, true)
	for _, p := range d.Detached {
		if s.IsDetached(p) {
			s.dropDetached(id.SeatOf(p))
			s.targetDone(nil, p, "its session ended")
		}
	}
	if s.isDue(TimerPlacement, d.PlaceFrom) {
		s.settle() // a pass begins with settled worlds, and this may start a new one
		s.resumePlacement()
	}
	return &musterv1.Outcome{}
}

// isDue reports whether a deadline has passed by the time of the entry.
func (s *State) isDue(kind TimerKind, id uint64) bool {
	at, ok := s.Deadline(Timer{Kind: kind, ID: id})
	return ok && s.entry.stampNs > at
}

// applyWorldTimers applies the deadlines of the living worlds in d, or those of the ended worlds.
func (s *State) applyWorldTimers(d *musterv1.Due, ended bool) {
	for i := range worldTimers {
		if row := &worldTimers[i]; row.ofEnded == ended {
			row.field.apply(s, d, row)
		}
	}
}

// dueWorld returns the world whose deadline has passed; nil if it has not, or while the timer waits
// for the brake.
func (s *State) dueWorld(row *worldTimer, generation uint64) *musterv1.WorldRecord {
	if row.brake != ignoresBrake && s.Braked() || !s.isDue(row.kind, generation) {
		return nil
	}
	return s.recordFor(row, generation)
}

// dueField is a list of worlds in a Due command.
type dueField interface {
	// add appends a world to the list.
	add(s *State, d *musterv1.Due, generation uint64)
	// apply runs the action of row for each listed world whose deadline has passed.
	apply(s *State, d *musterv1.Due, row *worldTimer)
}

// generationField lists worlds by their generation.
type generationField func(d *musterv1.Due) *[]uint64

func (list generationField) add(_ *State, d *musterv1.Due, generation uint64) {
	*list(d) = append(*list(d), generation)
}

func (list generationField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, generation := range *list(d) {
		if rec := s.dueWorld(row, generation); rec != nil {
			row.act(s, rec)
		}
	}
}

// sinceField lists living worlds, each with a time that the leader saw in its record. The deadline
// counts only if that time is still the same.
type sinceField struct {
	list  func(d *musterv1.Due) *[]*musterv1.WorldSince
	since func(rec *musterv1.WorldRecord) int64
}

func (f sinceField) add(s *State, d *musterv1.Due, generation uint64) {
	seen := &musterv1.WorldSince{Generation: generation, SinceNs: f.since(s.byGeneration[generation].rec)}
	*f.list(d) = append(*f.list(d), seen)
}

func (f sinceField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, seen := range *f.list(d) {
		if rec := s.dueWorld(row, seen.GetGeneration()); rec != nil && f.since(rec) == seen.GetSinceNs() {
			row.act(s, rec)
		}
	}
}
