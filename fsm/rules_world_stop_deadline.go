package fsm

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides how long a stop operation (rules_world_stop.go) may take. There are three
// times:
//
//   - The timeout of a target, also called its grace, is the time that it has to stop: that of the
//     request or drain, or else its world's own. It is sent with the order, and a host kills the
//     program when it has passed. See targetTimeout.
//   - The deadline of a world is when its open targets are given up. At first that is the end of
//     its timeout plus the setting stop-margin. After a failure, or if ranks may run again, it
//     is at least the end of the hosts' present leases plus that margin. The ranks of a job's
//     worlds may always run again. See firstStopDeadline. The operation stores the latest
//     deadline of its worlds, and a world with an earlier one stores that itself.
//   - The leave-by time of a world is when its ranks are killed, whatever their timeout. So a world
//     cannot use a long grace to keep hosts that others need. See leaveBy and cutStop.
//
// A further stop of a world brings the timeout of its request, or else the world's own. That counts
// from the further stop. The first row that applies decides (stopWorlds, shortenWorldStop):
//
//	the further stop                                     applies to
//	has a timeout, and names all worlds still awaited    the whole operation
//	is for the only world that is still awaited          the whole operation
//	otherwise                                            that world's targets with a longer timeout
//
// The whole operation changes only if the new timeout plus the margin makes its deadline earlier.
// Then all its open targets get that timeout, and it no longer waits for leases. In the last row
// only the deadline of that world moves. A stop of a job, or a second stop of everything, shortens
// nothing without a timeout. A deadline moves later only for the ranks that a partial restart had
// spared: their timeout begins when a further stop makes them targets (targetSparedRanks).
//
// For example, with a margin of 5 s a drain stops quick (grace 20 s) and slow (60 s), so their
// deadlines are at 25 s and 65 s. At 2 s, a stop of quick with 1 s lets the host kill quick at 3 s.
// If no exit is reported, quick is given up at 8 s. Nothing changes for slow.
//
// The first row that applies gives the leave-by time of a world, whatever has begun its stop:
//
//	the world                                   its leave-by time
//	has a host whose drain has its own grace    the earliest end of such a grace
//	has no max-grace: the setting is unset, or  none
//	it may use only reserved hosts
//	has a time limit, is preempted, or has a    max-grace after the limit, the preemption or the
//	draining host                               drain, whichever is first; a limit may lie ahead
//	otherwise                                   none
//
// In the third row, a stop whose timeout exceeds the world's own grace has a second bound. That is
// the own grace after the limit or the preemption, or after the present if those have passed.
//
// The leave-by time follows from those events and not from the stop, so a world gains no time by a
// further stop or attempt. A new drain, limit or max-grace also cuts a stop that has begun, but
// during one operation the time only moves earlier. It does not affect other worlds of the
// operation. At that time hosts also kill the programs that have joined, if the world has a
// max-grace. Its open targets are given up one margin later, or at the deadline if that is earlier.
// If ranks may run again, that margin begins no earlier than the end of the leases (setLeaveBy).
//
// The grace of a drain counts from the drain. It may exceed max-grace, unless a team or a host has
// asked for the drain (allowedDrainGrace). It bounds the whole world. So if a world is stopped in a
// partial restart, the spared ranks on other hosts get only the rest of that grace.
//
// Scripts in testdata: stop_timeouts.txt, stop_shared.txt, stop_shared_everything.txt,
// stop_own_deadline.txt, max_grace_limit.txt, max_grace_drain.txt and max_grace_restart.txt.

// GrantedGrace returns the grace of a world after its time limit, its preemption or a drain. The
// setting max-grace limits the world's own timeout, unless the world uses only reserved hosts.
func GrantedGrace(w *musterv1.WorldRecord, s *musterv1.Settings) int64 {
	if limit, ok := MaxGrace(s); ok && !OnlyReserved(w.Spec) {
		return min(limit, w.Timeouts.GetProcTimeoutNs())
	}
	return w.Timeouts.GetProcTimeoutNs()
}

// firstStopDeadline returns the deadline of a new operation. The arguments are those of beginStop.
func (s *State) firstStopDeadline(endings []ending, everything bool, timeout int64) int64 {
	now := s.core.ClockNs
	deadline := now
	if everything {
		deadline = now + s.procTimeout(timeout, nil) // for the Detached members
	}
	for _, e := range endings {
		deadline = max(deadline, now+s.procTimeout(timeout, e.world), e.notBeforeNs)
		if s.mayRunAgain(e.world, e.end) && s.follows(restartAwaitsOrders) {
			// A host may start a rank until its lease ends: see cancelUnstartedTarget.
			deadline = max(deadline, s.leasesEnd(e.world))
		}
	}
	return deadline + s.core.Settings.GetStopMarginNs()
}

// stopEndWithoutLeases returns a time by which the stop of w is over if its hosts answer. It
// returns unbounded if the stop waits for no lease, or if no such time is known.
func (s *State) stopEndWithoutLeases(w *world) int64 {
	op := s.stops[w.rec.Stop]
	if op == nil || !s.mayRunAgain(w, w.rec.End) {
		return unbounded
	}
	margin := s.core.Settings.GetStopMarginNs()
	end := unbounded
	if w.rec.LeaveByNs != 0 {
		end = w.rec.LeaveByNs + margin
	}
	// The operation does not store from when a timeout of its own counts.
	if op.rec.ProcTimeoutNs == 0 {
		end = min(end, w.rec.Condition.GetSinceNs()+s.procTimeout(0, w)+margin)
	}
	return end
}

// procTimeout returns the given timeout or, if that is 0, the default for the members of w. w is
// nil for Detached members, whose default is a setting.
func (s *State) procTimeout(given int64, w *world) int64 {
	switch {
	case given != 0:
		return given
	case w != nil:
		return w.rec.Timeouts.GetProcTimeoutNs()
	}
	return s.core.Settings.GetTimeouts().GetProcTimeoutNs()
}

// targetTimeout returns how long a target of w has to stop, from the time of its order. That is the
// timeout of the operation, unless the leave-by time of w or a further stop has shortened it. w is
// nil for a Detached member.
func (s *State) targetTimeout(op *stop, i int, w *world) int64 {
	t := op.targets[i]
	timeout := s.procTimeout(op.rec.ProcTimeoutNs, w)
	if w != nil && w.rec.LeaveByNs != 0 {
		untilLeaveBy := max(w.rec.LeaveByNs-t.DueNs, 1) // A member would read 0 as its default.
		timeout = min(timeout, untilLeaveBy)
	}
	if t.ProcTimeoutNs != 0 {
		timeout = min(timeout, t.ProcTimeoutNs)
	}
	return timeout
}

// shortenWorldStop applies the timeout of a further stop to the members of w. isForAll means that
// the caller has given this timeout to all worlds that the operation waits for.
//
// The operation may wait for other worlds too, as that of a drain does. Those keep their time, so
// the operation keeps its deadline. Only w gets the shorter timeout, and an earlier deadline.
func (s *State) shortenWorldStop(op *stop, w *world, timeout int64, isForAll bool) {
	if isForAll || s.mustShortenWholeStop(op, w) {
		s.shortenStop(op, timeout)
		return
	}
	s.advanceWorldDeadline(op, ending{world: w, end: w.rec.End}, timeout)
	for _, i := range s.openTargets(op, w) {
		if timeout >= s.targetTimeout(op, i, w) {
			continue
		}
		s.updateTarget(op, i, func(t *musterv1.StopTarget) { t.ProcTimeoutNs = timeout })
		if op.targets[i].Order != 0 {
			s.scheduleStop(op, i)
		}
	}
}

// mustShortenWholeStop reports whether a shorter timeout for w applies to its whole operation.
func (s *State) mustShortenWholeStop(op *stop, w *world) bool {
	if op.awaitsOnly(w) {
		return true
	}
	if s.follows(worldsHaveStopDeadlines) {
		return false
	}
	if !s.follows(stopHastensOnlyItsWorld) {
		return true // Older rules have no timeout for single targets.
	}
	// A member that gets its order itself may ignore the timeout. Only the deadline binds it.
	return slices.ContainsFunc(s.openTargets(op, w), func(i int) bool { return op.targets[i].Via == nil })
}

// mayShortenStop reports whether the caller may shorten the stop of its world in op. Under older
// rules that could affect the worlds of other teams.
func (s *State) mayShortenStop(op *stop) bool {
	return s.follows(worldsHaveStopDeadlines) || s.entry.rights.covers(op.rec.Team)
}

// advanceWorldDeadline gives a world of op the deadline that it would have in a new operation of
// its own, if that is earlier than its present deadline.
func (s *State) advanceWorldDeadline(op *stop, e ending, timeout int64) {
	w := e.world
	if !s.follows(worldsHaveStopDeadlines) || op.open[w.rec.Generation] == 0 {
		return
	}
	deadline := s.firstStopDeadline([]ending{e}, false, timeout)
	if deadline < op.deadlineOf(w) {
		s.setWorldDeadline(w, deadline)
	}
}

// setWorldDeadline stores the deadline of w in its stop. With 0, that of the operation applies.
func (s *State) setWorldDeadline(w *world, atNs int64) {
	if atNs != w.rec.StopDeadlineNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.StopDeadlineNs = atNs })
		s.armTimer(TimerWorldStop, w.rec)
	}
}

// deadlineOf returns when op gives up the targets of w, apart from any leave-by time.
func (op *stop) deadlineOf(w *world) int64 {
	return min(op.rec.DeadlineNs, cmp.Or(w.rec.StopDeadlineNs, unbounded))
}

// worldStopDeadline returns the deadline that a world stores itself, while it has open targets.
func (s *State) worldStopDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	op := s.stops[rec.Stop]
	isAwaited := op != nil && op.open[rec.Generation] > 0
	return s.withGrace(rec.StopDeadlineNs), isAwaited && rec.StopDeadlineNs != 0
}

// giveUpTargets gives up the open targets of w, as stopTimedOut does for a whole operation.
func (s *State) giveUpTargets(w *world) {
	op := s.stops[w.rec.Stop]
	for _, i := range s.openTargets(op, w) {
		s.expectLateReport(op, i)
		s.finishTarget(op, w, i, OutcomeNoAnswer)
	}
}

// openTargets returns the positions of the open targets of w, in the order of their ranks.
func (s *State) openTargets(op *stop, w *world) (open []int) {
	for _, slot := range w.members.from(0) {
		if i, ok := op.index[s.recs.at(slot).seat()]; ok && !op.targets[i].Done {
			open = append(open, i)
		}
	}
	return open
}

// shortenStop gives an operation a timeout that counts from now, if that makes its deadline
// earlier. Open targets that have an order get a new order with that timeout.
func (s *State) shortenStop(op *stop, timeout int64) {
	deadline := s.core.ClockNs + timeout + s.core.Settings.GetStopMarginNs()
	if op.rec.Done || deadline >= op.rec.DeadlineNs {
		return
	}
	s.moveStopDeadline(op, deadline, timeout)
	for i, t := range op.targets {
		if !t.Done && t.Order != 0 {
			s.scheduleStop(op, i)
		}
	}
}

// moveStopDeadline stores a new deadline and timeout of an operation. It notifies the scheduler,
// since the hosts of the operation's worlds become free at another time.
func (s *State) moveStopDeadline(op *stop, deadline, timeout int64) {
	rec := proto.CloneOf(op.rec)
	rec.DeadlineNs = deadline
	rec.ProcTimeoutNs = timeout
	s.putStop(op, rec)
	s.reportTimer(Timer{AtNs: deadline, Kind: TimerStop, ID: rec.Operation})
	for generation := range sorted(op.open) {
		if w := s.byGeneration[generation]; w != nil {
			s.worldChanged(w)
		}
	}
}

// The following functions set and enforce the leave-by time.

// cutStop bounds the stop of w, if it has one, by the leave-by time of w. Call it whenever that
// time may have become earlier.
func (s *State) cutStop(w *world) {
	op := s.stops[w.rec.Stop]
	if op == nil || op.rec.Done || !s.follows(BoundsHolding) {
		return
	}
	// The timer is armed even if the leave-by time stays, because new targets may move its deadline.
	defer func() { s.armTimer(TimerOverstay, w.rec) }()

	maxGrace, _ := s.maxGraceOf(w.rec)
	by := max(s.leaveBy(w), s.core.ClockNs)
	if by > op.rec.DeadlineNs+maxGrace {
		return // So late a time would bound nothing, not even the runs of endStrays.
	}
	if w.rec.LeaveByNs != 0 && by >= w.rec.LeaveByNs {
		return
	}
	s.setLeaveBy(op, w, by)
}

// setLeaveBy stores an earlier leave-by time of w, and the time at which its operation gives up the
// targets of w. A target whose timeout would end after the leave-by time gets a new order.
func (s *State) setLeaveBy(op *stop, w *world, by int64) {
	for _, i := range s.openTargets(op, w) {
		if t := op.targets[i]; t.Order != 0 && t.DueNs+s.targetTimeout(op, i, w) > by {
			s.scheduleStop(op, i)
		}
	}
	giveUp := by
	if s.mayRunAgain(w, w.rec.End) {
		// A host may start a rank until its lease ends: see cancelUnstartedTarget.
		giveUp = max(by, s.leasesEnd(w))
	}
	giveUp += s.core.Settings.GetStopMarginNs()
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.LeaveByNs = nonZero(by)
		rec.GiveUpNs = nonZero(giveUp)
	})
	if op.awaitsOnly(w) && giveUp < op.rec.DeadlineNs && !s.awaitsXid(w) {
		s.moveStopDeadline(op, giveUp, op.rec.ProcTimeoutNs)
	}
}

// maxGraceOf returns the setting max-grace, and whether it applies to a world. It does not apply to
// a world that uses only the hosts that are reserved for it.
func (s *State) maxGraceOf(rec *musterv1.WorldRecord) (ns int64, ok bool) {
	ns, ok = MaxGrace(s.core.Settings)
	return ns, ok && s.follows(BoundsHolding) && !OnlyReserved(rec.Spec)
}

// unbounded is the time of an event that does not occur. It is later than any other time.
const unbounded = int64(math.MaxInt64)

// leaveBy returns when the ranks of w, which has an operation, must have ended, or unbounded. The
// table at the top of this file lists the cases.
func (s *State) leaveBy(w *world) int64 {
	drainGraceEnd, drainedSince := s.drainTimesOf(w)
	if drainGraceEnd != unbounded {
		return drainGraceEnd
	}
	due := s.limitOrPreemptionAt(w)
	since := min(drainedSince, due)
	maxGrace, hasMaxGrace := s.maxGraceOf(w.rec)
	if !hasMaxGrace || since == unbounded {
		return unbounded
	}
	// The scheduler promises starts that count on the world's own grace after its time limit or its
	// preemption. A stop with a longer timeout must not delay those starts.
	ownGrace := s.procTimeout(0, w)
	if due != unbounded && s.stops[w.rec.Stop].rec.ProcTimeoutNs > ownGrace {
		return min(since+maxGrace, max(due, s.core.ClockNs)+ownGrace)
	}
	return since + maxGrace
}

// drainTimesOf examines the drains of the hosts of w. graceEnd is the earliest end of a drain's own
// grace, and since is the earliest start of a drain without a grace. Each may be unbounded.
func (s *State) drainTimesOf(w *world) (graceEnd, since int64) {
	graceEnd, since = unbounded, unbounded
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		scheduling := h.rec.Scheduling
		if h.drainWaits() && !s.mayBeMoved(w) { // a later stop of w must not find its grace used up
			return true
		}
		if scheduling.GetGraceNs() != 0 {
			graceEnd = min(graceEnd, scheduling.SinceNs+scheduling.GraceNs)
		} else if h.isDraining() {
			since = min(since, scheduling.SinceNs)
		}
		return true
	})
	return graceEnd, since
}

// limitOrPreemptionAt returns when w, which has an operation, reaches its time limit or is
// preempted, whichever is earlier. It returns unbounded if neither applies.
func (s *State) limitOrPreemptionAt(w *world) int64 {
	now := s.core.ClockNs
	at := unbounded
	if limit := w.rec.Spec.GetTimeLimitNs(); limit != 0 {
		at = now + limit - TimeUsed(w.rec, now)
	}
	if w.rec.Preemption != nil && w.rec.Spec.GetPreemptible() {
		// A victim that is stopping gets no more time for a save, so it is preempted by now.
		at = min(at, now, w.rec.Preemption.DeadlineNs)
	}
	return at
}

// overstayDeadline returns when endOverstay takes its next step for a world with a leave-by time.
func (s *State) overstayDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	if rec.GiveUpNs == 0 || rec.Stop == 0 {
		return 0, false
	}
	w := s.byGeneration[rec.Generation]
	if len(s.joinedTargets(w)) > 0 || s.awaitsXid(w) {
		return rec.LeaveByNs, true
	}
	return rec.GiveUpNs, true
}

// endOverstay enforces the leave-by time of w in two steps. At that time it orders the hosts to
// kill the programs that had to stop by themselves. After GiveUpNs it gives up the open targets.
func (s *State) endOverstay(w *world) {
	op := s.stops[w.rec.Stop]
	for _, i := range s.joinedTargets(w) {
		s.stopThroughHost(op, w, i)
	}
	s.touch(w)
	if s.core.ClockNs <= w.rec.GiveUpNs {
		s.armTimer(TimerOverstay, w.rec)
		return
	}
	s.giveUpTargets(w)
}

// joinedTargets returns the open targets of w that a host runs, but that got their orders
// themselves because they have joined. It returns none if w has no max-grace.
func (s *State) joinedTargets(w *world) []int {
	if _, hasMaxGrace := s.maxGraceOf(w.rec); !hasMaxGrace {
		return nil
	}
	op := s.stops[w.rec.Stop]
	return slices.DeleteFunc(s.openTargets(op, w), func(i int) bool {
		t := op.targets[i]
		_, rec := s.lookup(id.SeatOf(t.Proc))
		hasJoined := t.Via == nil && rec.isHosted()
		return !hasJoined || s.hostOf(w, rec.rank) == nil
	})
}

// applyMaxGrace applies a new value of the setting max-grace to all worlds, also to stops that have
// begun.
func (s *State) applyMaxGrace() {
	for _, w := range s.worldsFrom("") {
		s.trackRunTime(w)
		s.cutStop(w)
		s.armTimer(TimerIdle, w.rec)
	}
}

// A stray is a run that goes on although the state no longer counts it. Orders to stop miss a run
// that a restart has replaced, and bypass the host of a program that has joined. So the host gets
// a verdict that bounds such runs.

// endStrays sends a verdict to h, which loses the place p of w. The verdict bounds the time of the
// programs that still run there, by max-grace or by the leave-by time of w.
func (s *State) endStrays(w *world, p *musterv1.PlaceRecord, h *host) {
	maxGrace, ok := s.maxGraceOf(w.rec)
	if !ok {
		return
	}
	hasCompleted := w.rec.Stop == 0 && w.isComplete()
	if hasCompleted && w.rec.Timeouts.ProcTimeoutNs <= maxGrace {
		return // The world's own grace is short enough.
	}
	within := maxGrace
	if w.rec.LeaveByNs != 0 {
		untilLeaveBy := w.rec.LeaveByNs - s.core.ClockNs
		drainHasGrace := h.rec.Scheduling.GetGraceNs() != 0 // That grace may exceed max-grace.
		if untilLeaveBy < maxGrace || drainHasGrace {
			within = untilLeaveBy
		}
	}
	s.sendVacated(w, p, h, max(within, 1))
}

// sendVacated lets h end the runs of w in the place p. withinNs bounds their grace, unless it is 0.
func (s *State) sendVacated(w *world, p *musterv1.PlaceRecord, h *host, withinNs int64) {
	from, to := RanksOf(w.rec, p.Place)
	s.sendVacatedRanks(w, from, to, h, withinNs)
}

// sendVacatedRanks is sendVacated for a range of ranks. The caller may still change the verdict.
func (s *State) sendVacatedRanks(w *world, from, to uint32, h *host, withinNs int64) *musterv1.Verdict {
	v := &musterv1.Verdict{
		Proc:     s.hostRecord(h).ref(),
		Kind:     musterv1.Verdict_KIND_VACATED,
		WithinNs: withinNs,
		Vacated: &musterv1.Verdict_Vacated{
			Generation: w.rec.Generation,
			FirstRank:  from,
			Ranks:      to - from,
			Number:     s.core.Number,
		},
	}
	s.entry.effects.Verdicts = append(s.entry.effects.Verdicts, v)
	return v
}

// strayGrace returns Verdict.WithinNs for a stray that its host reports: max-grace, or 0 if there
// is none. The host may have missed the verdict of endStrays.
func (s *State) strayGrace() int64 {
	if maxGrace, ok := MaxGrace(s.core.Settings); ok && s.follows(BoundsHolding) {
		return max(maxGrace, 1)
	}
	return 0
}
