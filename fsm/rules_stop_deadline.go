package fsm

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// hastenWorld shortens the time that the members of w have to stop. The operation may wait for
// other worlds too, as that of a drain does. They keep their time, and so the operation keeps its
// deadline, unless the timeout is for all of them. Hosts then enforce the shorter time. A member
// that has joined by itself may ignore it, so for such a one the whole operation is hastened.
func (s *State) hastenWorld(op *stop, w *world, timeout int64, forAll bool) {
	if forAll || op.open[w.rec.Generation] == op.left || !s.follows(stopHastensOnlyItsWorld) || s.awaitsUnhosted(op, w) {
		s.hasten(op, timeout)
		return
	}
	for _, i := range s.openTargets(op, w) {
		if timeout < s.timeoutOf(op, i, w) {
			s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.ProcTimeoutNs = timeout })
			if op.targets[i].Order != 0 {
				s.scheduleStop(op, i)
			}
		}
	}
}

// awaitsUnhosted reports whether an operation waits for a member of w that no host stops.
func (s *State) awaitsUnhosted(op *stop, w *world) bool {
	return slices.ContainsFunc(s.openTargets(op, w), func(i int) bool { return op.targets[i].Via == nil })
}

// openTargets returns the positions of the members of w that an operation waits for.
func (s *State) openTargets(op *stop, w *world) (open []int) {
	for _, slot := range w.members.from(0) {
		if i, ok := op.index[s.recs.at(slot).seat()]; ok && !op.targets[i].Done {
			open = append(open, i)
		}
	}
	return open
}

// timeoutOf returns how long a target has to stop. w is as for procTimeout.
func (s *State) timeoutOf(op *stop, i int, w *world) int64 {
	timeout := s.procTimeout(op.rec.ProcTimeoutNs, w)
	if w != nil && w.rec.LeaveByNs != 0 {
		timeout = min(timeout, max(w.rec.LeaveByNs-op.targets[i].DueNs, 1)) // members take 0 for their default
	}
	return min(timeout, cmp.Or(op.targets[i].ProcTimeoutNs, timeout))
}

// hasten moves the deadline of a running operation forward, never back. Targets that have their
// orders get new ones, with the shorter timeout.
func (s *State) hasten(op *stop, timeout int64) {
	deadline := s.core.ClockNs + timeout + s.core.Settings.GetStopMarginNs()
	if op.rec.Done || deadline >= op.rec.DeadlineNs {
		return
	}
	s.moveDeadline(op, deadline, timeout)
	for i, t := range op.targets {
		if !t.Done && t.Order != 0 {
			s.scheduleStop(op, i)
		}
	}
}

func (s *State) moveDeadline(op *stop, deadline, timeout int64) {
	rec := proto.CloneOf(op.rec)
	rec.DeadlineNs, rec.ProcTimeoutNs = deadline, timeout
	s.putStop(op, rec)
	s.timer(Timer{AtNs: deadline, Kind: TimerStop, ID: rec.Operation})
	for generation := range sorted(op.open) {
		if w := s.byGeneration[generation]; w != nil {
			s.worldChanged(w) // its hosts are free at another time
		}
	}
}

// A world leaves its hosts max-grace after its time limit, its preemption or a drain. That time
// follows from those events and not from the stop, so no further stop gains anything. It is stored
// in the world, since an operation may wait for other worlds, too.

const unbounded = int64(math.MaxInt64)

// maxGraceOf returns the max-grace of a world. One that has only hosts of its own has none.
func (s *State) maxGraceOf(rec *musterv1.WorldRecord) (ns int64, ok bool) {
	ns, ok = MaxGrace(s.core.Settings)
	return ns, ok && s.follows(BoundsHolding) && !OnlyReserved(rec.Spec)
}

// leaveBy returns when the ranks of w, which stops, must have ended. The grace of a drain replaces
// max-grace.
func (s *State) leaveBy(w *world) int64 {
	now, since, granted := s.core.ClockNs, unbounded, unbounded
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		if h := s.hostAt(p.Host); h.rec.Scheduling.GetGraceNs() != 0 {
			granted = min(granted, h.rec.Scheduling.SinceNs+h.rec.Scheduling.GraceNs)
		} else if h.isDraining() {
			since = min(since, h.rec.Scheduling.SinceNs)
		}
		return true
	})
	due := unbounded
	if limit := w.rec.Spec.GetTimeLimitNs(); limit != 0 {
		due = now + limit - TimeUsed(w.rec, now)
	}
	if w.rec.Preemption != nil && w.rec.Spec.GetPreemptible() {
		due = min(due, now, w.rec.Preemption.DeadlineNs)
	}
	most, ok := s.maxGraceOf(w.rec)
	if since = min(since, due); !ok || granted != unbounded || since == unbounded {
		return granted
	}
	// Promised starts count on the world's own grace, so a stop that asks for more cannot move them.
	if own := s.procTimeout(0, w); due != unbounded && s.stops[w.rec.Stop].rec.ProcTimeoutNs > own {
		return min(since+most, max(due, now)+own)
	}
	return since + most
}

// cutStop shortens the stop of w, if it has one, to the time that it may keep its hosts. Call it
// whenever that time may have become earlier.
func (s *State) cutStop(w *world) {
	op, now := s.stops[w.rec.Stop], s.core.ClockNs
	if op == nil || op.rec.Done || !s.follows(BoundsHolding) {
		return
	}
	defer func() { s.armTimer(TimerOverstay, w.rec) }() // also for targets that were added
	most, _ := s.maxGraceOf(w.rec)
	by := max(s.leaveBy(w), now)
	isFarOff := by > op.rec.DeadlineNs+most // even for endStrays
	if isFarOff || w.rec.LeaveByNs != 0 && by >= w.rec.LeaveByNs {
		return
	}
	for _, i := range s.openTargets(op, w) {
		if t := op.targets[i]; t.Order != 0 && t.DueNs+s.timeoutOf(op, i, w) > by {
			s.scheduleStop(op, i)
		}
	}
	giveUp := by
	if s.mayRunAgain(w, w.rec.End) { // see mayStillStart
		giveUp = max(by, s.leasesEnd(w))
	}
	giveUp += s.core.Settings.GetStopMarginNs()
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LeaveByNs, rec.GiveUpNs = nonZero(by), nonZero(giveUp) })
	if op.open[w.rec.Generation] == op.left && giveUp < op.rec.DeadlineNs {
		s.moveDeadline(op, giveUp, op.rec.ProcTimeoutNs)
	}
}

// overstayDeadline returns when the stop of a world that was cut takes its next step.
func (s *State) overstayDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	if rec.GiveUpNs == 0 || rec.Stop == 0 {
		return 0, false
	}
	if len(s.claimedTargets(s.byGeneration[rec.Generation])) > 0 {
		return rec.LeaveByNs, true
	}
	return rec.GiveUpNs, true
}

// claimedTargets returns the open targets of w that got the order in place of their hosts, if it
// has a max-grace.
func (s *State) claimedTargets(w *world) []int {
	op := s.stops[w.rec.Stop]
	_, isBounded := s.maxGraceOf(w.rec)
	return slices.DeleteFunc(s.openTargets(op, w), func(i int) bool {
		_, rec := s.lookup(id.SeatOf(op.targets[i].Proc))
		return !isBounded || op.targets[i].Via != nil || !rec.isHosted() || s.hostOf(w, rec.rank) == nil
	})
}

// endOverstay lets hosts kill the programs that had to stop by themselves. After GiveUpNs it is
// stopTimedOut for one world.
func (s *State) endOverstay(w *world) {
	op, claimed := s.stops[w.rec.Stop], s.claimedTargets(w)
	for _, i := range claimed {
		s.stopThroughHost(op, w, i)
	}
	if s.touch(w); s.core.ClockNs <= w.rec.GiveUpNs {
		s.armTimer(TimerOverstay, w.rec)
		return
	}
	for _, i := range s.openTargets(op, w) {
		s.expectReport(op, i)
		s.finishTarget(op, w, i, OutcomeNoAnswer)
	}
}

// endStrays bounds the programs that a host still runs in a place that it loses. No stop order
// reaches the host for a run that a restart has replaced, or for one that has claimed its rank.
func (s *State) endStrays(w *world, p *musterv1.PlaceRecord, h *host) {
	within, ok := s.maxGraceOf(w.rec)
	if !ok || w.rec.Stop == 0 && w.isComplete() && w.rec.Timeouts.ProcTimeoutNs <= within {
		return
	}
	if left := w.rec.LeaveByNs - s.core.ClockNs; w.rec.LeaveByNs != 0 && (left < within || h.rec.Scheduling.GetGraceNs() != 0) {
		within = left
	}
	from, to := RanksOf(w.rec, p.Place)
	s.entry.effects.Verdicts = append(s.entry.effects.Verdicts, &musterv1.Verdict{
		Proc: s.hostRecord(h).ref(), Kind: musterv1.Verdict_KIND_VACATED, WithinNs: max(within, 1),
		Vacated: &musterv1.Verdict_Vacated{Generation: w.rec.Generation, FirstRank: from, Ranks: to - from, Number: s.core.Number},
	})
}

// strayGrace returns Verdict.WithinNs for a run that the state no longer counts. Its host may have
// missed the verdict of endStrays.
func (s *State) strayGrace() int64 {
	if most, ok := MaxGrace(s.core.Settings); ok && s.follows(BoundsHolding) {
		return max(most, 1)
	}
	return 0
}

// applyMaxGrace applies a new max-grace to the worlds that have hosts.
func (s *State) applyMaxGrace() {
	for _, w := range s.worldsFrom("") {
		s.keepTime(w)
		s.cutStop(w)
		s.armTimer(TimerIdle, w.rec)
	}
}
