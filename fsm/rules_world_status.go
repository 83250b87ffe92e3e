package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A command only notes which worlds it has changed. They are settled when it ends: each gets its
// new status, is stopped if its policy requires that, or ends. So no world disappears while a
// command still works on it.

// touch notes that w has changed and must be settled.
func (s *State) touch(w *world) {
	if !w.touched && w != s.pool.members {
		w.touched = true
		s.entry.touched = append(s.entry.touched, w)
	}
}

// because notes what has just happened to w. If that made a world unhealthy, it becomes the
// reason of the new condition.
func (s *State) because(w *world, what string) {
	if status := w.rec.Condition.Status; w.reason == "" &&
		(status == musterv1.Status_STATUS_LIVE && !w.isLive() || status == musterv1.Status_STATUS_STARTING && w.unhealthy.Len() > 0) {
		w.reason = what
	}
}

// settle settles the worlds that have changed, and then the stops that have ended with them. A
// command that returns a world's status or the state's number calls it first.
func (s *State) settle() {
	for round := 0; len(s.entry.touched) > 0 || s.pool.grown || len(s.entry.jobs) > 0; round++ {
		if round > MaxTasks { // a refusal is better than three servers that hang, also in each replay
			panic("the worlds do not settle: two rules undo each other")
		}
		for _, w := range s.entry.touched {
			s.settleWorld(w)
		}
		for _, w := range s.entry.touched {
			s.finishStop(s.stops[w.rec.Stop])
			s.touchJobOf(w)
		}
		s.clearTouched()
		s.settleJobs()
		s.fillPlaces()
	}
	if s.core.Phase == musterv1.Phase_PHASE_STOPPING {
		s.settlePhase()
	}
}

// clearTouched empties the list.
func (s *State) clearTouched() {
	for i, w := range s.entry.touched {
		w.touched, w.reason = false, ""
		s.entry.touched[i] = nil
	}
	s.entry.touched = s.entry.touched[:0]
}

func (s *State) settleWorld(w *world) {
	s.finishMpirun(w)
	s.heal(w)
	s.limitFinish(w)
	s.settlePreemption(w)
	s.settleMove(w)
	s.settleSize(w)
	switch {
	case w.rec.Stop != 0:
		switch {
		case s.stops[w.rec.Stop].open[w.rec.Generation] > 0:
		case w.rec.End == nil:
			if s.nextAttempt(w); w.rec.Stop == 0 {
				s.settleWorld(w) // it may be Live or complete: no rank had to start again
				return
			}
		default:
			s.endWorld(w, w.rec.End.Status, w.rec.End.Reason)
			return
		}
	case w.rec.Spec == nil:
		if w.empty() {
			s.removeWorld(w)
			return
		}
	case w.isComplete():
		s.endWorld(w, musterv1.Status_STATUS_COMPLETED, "every rank completed")
		return
	case w.isLive():
		if w.rec.Condition.Status != musterv1.Status_STATUS_LIVE {
			s.setCondition(w, musterv1.Status_STATUS_LIVE, "every wanted rank is there and healthy")
			s.armTimer(TimerGrowth, w.rec)
		}
	case isStarting(w.rec.Condition):
		s.settleStart(w)
	case w.rec.Condition.Status == musterv1.Status_STATUS_LIVE:
		s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, w.reason)
		if timeout := w.rec.Timeouts.EvictionNs; timeout != Never {
			s.timer(Timer{AtNs: s.core.ClockNs + timeout, Kind: TimerEviction, ID: w.rec.Generation})
		}
	}
	if w.rec.Stop == 0 && !slices.Equal(s.vacantPlaces(w), w.vacant) {
		s.wait(w) // a process has taken a rank, or left it
		s.endPending(w)
	}
	if len(w.vacant) == 0 {
		s.leaveGang(w)
		s.dropClaim(w)
	} else {
		s.worldChanged(w) // its ranks decide whether it can give up its hosts
	}
	s.keepTime(w)
}

// isStarting reports whether a world has its hosts and has not been Live in its attempt.
func isStarting(c *musterv1.Condition) bool {
	return c.Status == musterv1.Status_STATUS_STARTING || c.Status == musterv1.Status_STATUS_UNHEALTHY && !c.WasLive
}

// settleStart makes a starting world Unhealthy for as long as one of its ranks is. Its start
// timeout keeps running.
func (s *State) settleStart(w *world) {
	rank, unhealthy := w.unhealthy.Min()
	switch {
	case unhealthy == (w.rec.Condition.Status == musterv1.Status_STATUS_UNHEALTHY):
	case !unhealthy:
		s.setCondition(w, musterv1.Status_STATUS_STARTING, "starting")
	case w.reason != "":
		s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, w.reason)
	default:
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, fmt.Sprintf("rank %d on %s: %s", rank, rec.machine(), cmp.Or(rec.cause(), "an actor failed")))
	}
}

// lostNs returns how long a world has been in trouble, in all.
func (s *State) lostNs(rec *musterv1.WorldRecord) int64 {
	if !rec.InTrouble {
		return rec.LostNs
	}
	return min(rec.LostNs+s.core.ClockNs-rec.Condition.SinceNs, maxClock)
}

// isInTrouble reports whether a world is in trouble once it has a new status.
func isInTrouble(rec *musterv1.WorldRecord, status musterv1.Status) bool {
	switch fault := rec.FirstCause.GetFault(); status {
	case musterv1.Status_STATUS_UNHEALTHY:
		return true
	case musterv1.Status_STATUS_RESTARTING:
		return rec.InTrouble || fault != musterv1.Cause_FAULT_REQUEST && fault != musterv1.Cause_FAULT_PREEMPTION &&
			fault != musterv1.Cause_FAULT_GROWTH && fault != musterv1.Cause_FAULT_TIME_LIMIT
	case musterv1.Status_STATUS_STOPPING:
		return rec.InTrouble || rec.End.GetStatus() == musterv1.Status_STATUS_FAILED && fault != musterv1.Cause_FAULT_TIME_LIMIT
	case musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_STARTING:
		return rec.InTrouble
	}
	return false
}

func (w *world) isLive() bool {
	if n, definite := wanted(w.rec.Spec); definite {
		return w.joined == n && w.healthy == n
	}
	return w.joined > 0 && w.healthy == w.joined
}

func (w *world) isComplete() bool {
	if n, definite := wanted(w.rec.Spec); definite {
		return w.completed == n
	}
	return w.joined > 0 && w.completed == w.joined
}

// stopsOnFailure reports whether a world stops when a rank fails. By default worlds with a program
// do.
func stopsOnFailure(spec *musterv1.WorldSpec) bool {
	switch spec.GetOnFailure() {
	case musterv1.FailurePolicy_FAILURE_POLICY_STOP:
		return true
	case musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		return false
	}
	return spec.GetExec() != nil
}

// setCondition changes the status of w now.
func (s *State) setCondition(w *world, status musterv1.Status, reason string) {
	was := w.rec.Condition
	if status == musterv1.Status_STATUS_STARTING && was.WasLive { // it was Live during its pause
		status = musterv1.Status_STATUS_UNHEALTHY
	}
	isLive := status == musterv1.Status_STATUS_LIVE
	if isLive {
		s.cordonOffender(w)
	}
	if isInTrouble(w.rec, status) != w.rec.InTrouble {
		s.charge(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.LostNs = s.lostNs(rec)
		rec.InTrouble = isInTrouble(rec, status)
		rec.Condition = &musterv1.Condition{
			Status: status, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Reason: clip(reason), WasLive: isLive || was.WasLive && status != musterv1.Status_STATUS_RESTARTING,
		}
		if isStarting(was) && isStarting(rec.Condition) {
			rec.StartUsedNs = min(rec.StartUsedNs+s.core.ClockNs-was.SinceNs, maxTimeout)
		} else {
			rec.StartUsedNs = 0
		}
		if isLive {
			endTrouble(rec, was)
			if rec.Refusals = 0; rec.Spec.GetElastic() == nil {
				rec.HostsWithoutUser = nil
			}
		}
	})
	s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_WORLD_STATUS, World: w.rec.World, Generation: w.rec.Generation, Status: status, Text: reason,
	})
}

// finishStop closes an operation whose targets are all done.
func (s *State) finishStop(op *stop) {
	if op == nil || op.rec.Done || op.left > 0 {
		return
	}
	rec := proto.CloneOf(op.rec)
	rec.Done, rec.DoneNs = true, s.core.ClockNs
	s.putStop(op, rec)
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_STOP_DONE, Text: fmt.Sprintf("operation %d is over", rec.Operation)})
	s.forgetStops()
}

// startDeadline returns when a world must have been Live. It may wait for hosts as long as it must,
// unless it was created with a start timeout: that includes the wait, but not after a preemption.
func (s *State) startDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	since := rec.Condition.SinceNs - rec.StartUsedNs
	given := rec.Spec.GetTimeouts().GetStartNs() != 0 && !wasPreempted(rec) && !s.gaveWay(rec) && !hasRested(rec) && rec.Requeues == 0
	if given {
		since = rec.AttemptSinceNs
	}
	switch rec.Condition.Status {
	case musterv1.Status_STATUS_PENDING:
		ok = given
	case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_UNHEALTHY:
		ok = !rec.Condition.WasLive
	}
	return s.withGrace(since + rec.Timeouts.StartNs), ok && !rec.AwaitsRoles
}

// evictionDeadline returns when a world that was Live has been Unhealthy for too long.
func (s *State) evictionDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	if rec.Condition.Status != musterv1.Status_STATUS_UNHEALTHY || !rec.Condition.WasLive {
		return 0, false
	}
	at := rec.Condition.SinceNs + rec.Timeouts.EvictionNs
	if s.byGeneration[rec.Generation].lost > 0 {
		at = max(at, nextStepNs(rec))
	}
	return s.withGrace(at), rec.Timeouts.EvictionNs != Never
}

// evictUnstarted evicts a world whose start timeout has passed.
func (s *State) evictUnstarted(w *world) {
	n, _ := wanted(w.rec.Spec)
	missing := fmt.Sprintf("%d of %d ranks healthy", w.healthy, n)
	if why := s.whyWaiting(w); why != "" {
		missing = why
	}
	if n == 0 {
		missing = "no process joined"
	}
	s.evict(w, fmt.Sprintf("not Live within %v of its creation (%s)", nanoseconds(w.rec.Timeouts.StartNs), missing))
}

// evictUnhealthy evicts a world whose eviction timeout has passed.
func (s *State) evictUnhealthy(w *world) {
	if at, lost := s.lostDeadline(w.rec); lost && at <= s.core.ClockNs && w.rec.Spec.GetRestart() != nil && s.follows(restartPrecedesEviction) {
		s.beginEpisode(w, false) // its steps have put off both, and its policy comes first
		return
	}
	s.evict(w, fmt.Sprintf("unhealthy for %v: %s", nanoseconds(w.rec.Timeouts.EvictionNs), w.rec.Condition.Reason))
}

// evict stops a world, which will be Failed.
func (s *State) evict(w *world, why string) {
	reason := "evicted: " + why
	s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(reason)}), false, 0, reason)
}
