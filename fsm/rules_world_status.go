package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The status of a world follows from facts: its stop operation, its spec and the health of its
// ranks. A command changes such facts, and only touches the worlds that it has changed. They are
// settled when the command ends, so no world disappears while a command still works on it.
//
// settleWorld first applies the rules that may begin a stop operation. Then the first row that
// applies decides:
//
//	the world                                what follows
//	has an operation with open targets       it stays Stopping or Restarting
//	has an operation, and restarts           its next attempt begins
//	has crashed, and an Xid may excuse it    it stays Stopping (rules_failure_gpu_wait.go)
//	has predecessors, and a job may replace  it stays Stopping (rules_member_predecessors.go)
//	has an operation, and an end             it ends with that condition
//	awaits its creation                      it is removed if it is empty
//	has only completed ranks                 it ends as Completed
//	has all its ranks, and all are healthy   it is Live
//	is starting                              it is Unhealthy while a rank is, else Starting
//	has the status Live                      it becomes Unhealthy
//	otherwise                                it keeps its status: Pending, Unhealthy, or Restarting
//	                                         during a pause
//
// Two timeouts evict a world, which then stops and ends as Failed. The start timeout applies until
// all ranks have started in its attempt. After that, the eviction timeout applies while it is
// Unhealthy. Usually the world becomes Live in between. It does not if a rank fails before the last
// one starts, and then its condition has CODE_ALL_STARTED.
//
// A world is in trouble from a failure until it is Live again, or has ended. setCondition adds up
// that time, which users see as lost time.
//
// Scripts in testdata: world_lifecycle.txt, starting.txt, started_unhealthy.txt, evictions.txt,
// hosts_start_timeout.txt, preempt_start_timeout.txt and restart_after_eviction_time.txt.

// touch notes that w has changed and must be settled. The pool is never settled.
func (s *State) touch(w *world) {
	if !w.touched && w != s.pool.members {
		w.touched = true
		s.entry.touched = append(s.entry.touched, w)
	}
}

// noteUnhealthyReason notes what has just happened to w. The first event after which w must become
// Unhealthy is the reason of that condition.
func (s *State) noteUnhealthyReason(w *world, what string) {
	if w.reason != "" {
		return
	}
	status := w.rec.Condition.Status
	ceasesToBeLive := status == musterv1.Status_STATUS_LIVE && !w.isLive()
	startsUnhealthy := status == musterv1.Status_STATUS_STARTING && w.unhealthy.Len() > 0
	if ceasesToBeLive || startsUnhealthy {
		w.reason = what
	}
}

// settle settles the worlds that were touched, and then their stop operations and jobs. Jobs can
// touch further worlds, so it repeats until nothing is left. A command calls it before it returns
// the status of a world or the state's number.
func (s *State) settle() {
	for round := 0; len(s.entry.touched) > 0 || s.pool.grown || len(s.entry.touchedJobs) > 0; round++ {
		if round > MaxTasks {
			// The panic becomes a refusal. An endless loop would hang all servers, and each replay.
			panic("the worlds do not settle: two rules undo each other")
		}
		for _, w := range s.entry.touched {
			s.settleWorld(w)
			s.settlePriority(w)
		}
		for _, w := range s.entry.touched {
			if !s.awaitsXid(w) {
				s.finishStop(s.stops[w.rec.Stop])
			}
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

// clearTouched empties the list of touched worlds, and forgets their reasons.
func (s *State) clearTouched() {
	for i, w := range s.entry.touched {
		w.touched = false
		w.reason = ""
		w.hostHasChanged = false
		w.masterMayHaveAnswered = false
		s.entry.touched[i] = nil
	}
	s.entry.touched = s.entry.touched[:0]
}

// settleWorld derives the status of w, or ends it. The table at the top of this file lists the
// cases.
func (s *State) settleWorld(w *world) {
	if w.knownEnd != nil {
		s.endAsKnown(w)
		return
	}

	// These rules may begin a stop operation, at once or through a timer.
	s.finishPlaceholders(w)
	s.settleWaits(w)
	s.beginEpisodeIfDue(w)
	s.noteCompletedSince(w)
	s.settlePreemption(w)
	s.settleMove(w)
	s.settleAfterRestore(w)
	s.settleDeferral(w)
	s.settleSize(w)

	s.settleMasterWait(w)

	hasStop := w.rec.Stop != 0
	switch {
	case hasStop && s.stops[w.rec.Stop].open[w.rec.Generation] > 0:
		s.settleUseOfHosts(w)
	case hasStop && w.rec.End == nil:
		s.nextAttempt(w)
		if w.rec.Stop == 0 || whoseFault(w.rec.FirstCause) == theTimeLimit {
			// If no rank had to start again, the world may be Live or complete. If its time limit has
			// begun another operation, that has no rank to wait for.
			s.settleWorld(w)
		} else {
			s.settleUseOfHosts(w) // A drain has begun another operation.
		}
	case hasStop && s.shouldAwaitXid(w):
		s.awaitXid(w)
		s.settleUseOfHosts(w)
	case hasStop && s.endAwaitsPredecessors(w):
		s.settleUseOfHosts(w)
	case hasStop:
		s.endWorld(w, w.rec.End.Status, w.rec.End.Reason)
	case w.rec.Spec == nil && w.isUnused():
		s.removeWorld(w)
	case w.rec.Spec == nil:
		s.settleUseOfHosts(w)
	case w.isComplete():
		s.endWorld(w, musterv1.Status_STATUS_COMPLETED, "every rank completed")
	default:
		hadStarted := hasStarted(w.rec.Condition)
		s.settleStatusOfAttempt(w)
		if !hadStarted && hasStarted(w.rec.Condition) {
			s.reportStartOfWorld(w)
		}
		s.settleUseOfHosts(w)
	}
}

// isComplete reports whether all ranks of w have completed. An open world has no fixed size, so
// those that have joined count, and there must be at least one.
func (w *world) isComplete() bool {
	if n, definite := wantedSize(w.rec.Spec); definite {
		return w.completed == n
	}
	return w.joined > 0 && w.completed == w.joined
}

// isLive reports whether all ranks of w have joined and are healthy. An open world needs at least
// one rank.
func (w *world) isLive() bool {
	if n, definite := wantedSize(w.rec.Spec); definite {
		return w.joined == n && w.healthy == n
	}
	return w.joined > 0 && w.healthy == w.joined
}

// stopsOnFailure reports whether a world stops when a rank fails. By default, only worlds with a
// program do.
func stopsOnFailure(spec *musterv1.WorldSpec) bool {
	switch spec.GetOnFailure() {
	case musterv1.FailurePolicy_FAILURE_POLICY_STOP:
		return true
	case musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		return false
	}
	return spec.GetExec() != nil
}

// settleStatusOfAttempt derives the status of w from the health of its ranks. w has a spec and no
// stop operation.
func (s *State) settleStatusOfAttempt(w *world) {
	hasStatusLive := w.rec.Condition.Status == musterv1.Status_STATUS_LIVE
	switch {
	case w.isLive():
		if !hasStatusLive {
			s.setCondition(w, musterv1.Status_STATUS_LIVE, s.reworded("every wanted rank is there and healthy", "all ranks are healthy"))
			s.armTimer(TimerGrowth, w.rec)
		}
	case isStarting(w.rec.Condition):
		s.settleStart(w)
		s.endUnhealthyStart(w)
	case hasStatusLive:
		s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, w.reason)
		if timeout := w.rec.Timeouts.EvictionNs; timeout != Never {
			s.reportTimer(Timer{AtNs: s.core.ClockNs + timeout, Kind: TimerEviction, ID: w.rec.Generation})
		}
	case keepsRanksToTheirEnd(w.rec): // its last program may have ended
		s.armTimer(TimerEviction, w.rec)
	}
}

// isStarting reports whether a world is Starting, or is Unhealthy before it has started. A Pending
// world is not starting.
func isStarting(c *musterv1.Condition) bool {
	if c.Status == musterv1.Status_STATUS_UNHEALTHY {
		return !hasStarted(c)
	}
	return c.Status == musterv1.Status_STATUS_STARTING
}

// hasStarted reports whether all ranks of a world have started in its attempt.
func hasStarted(c *musterv1.Condition) bool {
	return c.WasLive || c.Detail.GetCode() == musterv1.Detail_CODE_ALL_STARTED
}

// countsAsLive reports whether the job of w, and the roles that wait for w, treat it as Live. That
// includes a world which runs on after a failure in its start. Had the failure come a moment later,
// the world would have been Live.
func (w *world) countsAsLive() bool {
	c := w.rec.Condition
	runsOn := c.Detail.GetCode() == musterv1.Detail_CODE_ALL_STARTED && w.rec.Stop == 0
	return c.Status == musterv1.Status_STATUS_LIVE || runsOn
}

// endUnhealthyStart ends the start of w if w is Unhealthy, but lacks no rank. That is stored, so
// that the start timeout does not return when a failed rank is restarted on request.
func (s *State) endUnhealthyStart(w *world) {
	size, _ := wantedSize(w.rec.Spec)
	hasAllRanks := w.joined > 0 && w.joined >= size
	isUnhealthy := w.rec.Condition.Status == musterv1.Status_STATUS_UNHEALTHY
	if !hasAllRanks || !isUnhealthy || !s.follows(startedWorldsHaveNoStartTimeout) {
		return
	}
	if len(s.vacantPlaces(w)) > 0 { // A host will replace a lost rank that had joined by itself.
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Condition.Detail = s.detail(musterv1.Detail_CODE_ALL_STARTED)
	})
	s.armTimer(TimerEviction, w.rec)
}

// settleStart makes a starting world Unhealthy for as long as one of its ranks is. Its start
// timeout keeps running meanwhile.
func (s *State) settleStart(w *world) {
	rank, hasUnhealthyRank := w.unhealthy.Min()
	isUnhealthy := w.rec.Condition.Status == musterv1.Status_STATUS_UNHEALTHY
	if hasUnhealthyRank == isUnhealthy {
		return
	}
	if !hasUnhealthyRank {
		s.setCondition(w, musterv1.Status_STATUS_STARTING, "starting")
		return
	}
	reason := w.reason
	if reason == "" {
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		reason = fmt.Sprintf("rank %d on %s: %s", rank, rec.machine(), cmp.Or(rec.cause(), "an actor failed"))
	}
	s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, reason)
}

// settleUseOfHosts is the last step for a world that lives on. It updates the places for which w
// waits, and the time that w has run. A world that waits for no host needs no gang and no claim.
func (s *State) settleUseOfHosts(w *world) {
	// The vacant places change when a process takes a rank by itself, or leaves it.
	if w.rec.Stop == 0 && !slices.Equal(s.vacantPlaces(w), w.vacant) {
		s.updateWaiting(w)
		s.endPending(w)
	}
	if len(w.vacant) == 0 {
		s.leaveGang(w)
		s.dropClaim(w)
	} else {
		s.worldChanged(w) // Its ranks decide whether the scheduler can take its hosts.
	}
	s.settleImageWait(w)
	s.trackRunTime(w)
	s.trackActivity(w)
}

// setCondition gives w a new status, and emits the event of that change.
func (s *State) setCondition(w *world, status musterv1.Status, reason string) {
	s.setDetailedCondition(w, status, reason, nil)
}

// setDetailedCondition is setCondition for a reason that has a code.
func (s *State) setDetailedCondition(w *world, status musterv1.Status, reason string, detail *musterv1.Detail) {
	was := w.rec.Condition
	wasQueued := s.isQueuedAgain(w.rec)
	if status == musterv1.Status_STATUS_STARTING && was.WasLive {
		// The world was Live during its pause, so it cannot be starting in this attempt.
		status = musterv1.Status_STATUS_UNHEALTHY
	}
	isLive := status == musterv1.Status_STATUS_LIVE
	if isLive {
		s.cordonFailingHost(w) // The cause of its trouble is final.
	}
	if isInTrouble(w.rec, status) != w.rec.InTrouble {
		s.chargeUsage(w) // Usage in trouble is counted separately.
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.LostNs = s.timeInTrouble(rec)
		rec.InTrouble = isInTrouble(rec, status)
		wasLiveInAttempt := was.WasLive && status != musterv1.Status_STATUS_RESTARTING
		rec.Condition = &musterv1.Condition{
			Status:      status,
			SinceNs:     s.core.ClockNs,
			SinceUnixMs: s.entry.wallMs,
			Reason:      clip(reason),
			Detail:      detail,
			WasLive:     isLive || wasLiveInAttempt,
		}
		// The start timeout keeps running while the world changes between Starting and Unhealthy.
		if isStarting(was) && isStarting(rec.Condition) {
			rec.StartUsedNs = min(rec.StartUsedNs+s.core.ClockNs-was.SinceNs, maxTimeout)
		} else {
			rec.StartUsedNs = 0
		}
		if isLive {
			endTrouble(rec, was)
			rec.Refusals = 0
			s.settleLateHosts(rec)
			if rec.Spec.GetElastic() == nil {
				rec.HostsWithoutUser = nil
			}
		}
	})
	if wasQueued {
		s.renewPatience(w)
	}
	s.emit(&musterv1.Event{
		Kind:       musterv1.Event_KIND_WORLD_STATUS,
		World:      w.rec.World,
		Generation: w.rec.Generation,
		Status:     status,
		Text:       reason,
		Detail:     detail,
	})
}

// isInTrouble reports whether a world is in trouble once it has a new status.
func isInTrouble(rec *musterv1.WorldRecord, status musterv1.Status) bool {
	fault := rec.FirstCause.GetFault()
	switch status {
	case musterv1.Status_STATUS_UNHEALTHY:
		return true
	case musterv1.Status_STATUS_RESTARTING:
		return rec.InTrouble || restartBeginsTrouble(fault)
	case musterv1.Status_STATUS_STOPPING:
		endsFailed := rec.End.GetStatus() == musterv1.Status_STATUS_FAILED
		beginsTrouble := endsFailed && fault != musterv1.Cause_FAULT_TIME_LIMIT
		return rec.InTrouble || beginsTrouble
	case musterv1.Status_STATUS_PENDING:
		return rec.InTrouble && MayAskForHosts(rec) // No failure is to blame for the time on hold.
	case musterv1.Status_STATUS_STARTING:
		return rec.InTrouble
	}
	return false
}

// restartBeginsTrouble reports whether a restart with some cause counts as trouble. A restart does
// not if a user or a rule of scheduling has asked for it. A drain counts as a fault of the host.
func restartBeginsTrouble(fault musterv1.Cause_Fault) bool {
	switch fault {
	case musterv1.Cause_FAULT_REQUEST, musterv1.Cause_FAULT_PREEMPTION,
		musterv1.Cause_FAULT_GROWTH, musterv1.Cause_FAULT_TIME_LIMIT:
		return false
	}
	return true
}

// timeInTrouble returns how long a world has been in trouble in all, in nanoseconds.
func (s *State) timeInTrouble(rec *musterv1.WorldRecord) int64 {
	if !rec.InTrouble {
		return rec.LostNs
	}
	return min(rec.LostNs+s.core.ClockNs-rec.Condition.SinceNs, maxClock)
}

// The following functions are the deadlines and the actions of the two timeouts.

// startDeadline returns when a world is evicted unless it has started in its attempt. The timeout
// usually counts only while the world is starting, so it may be Pending for any time. A world that
// waits for other roles, its image, its predecessors or the end of a deferral has no deadline.
func (s *State) startDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	since := rec.Condition.SinceNs - rec.StartUsedNs
	includesWait := s.startTimeoutIncludesWait(rec)
	if includesWait {
		since = rec.AttemptSinceNs
	}
	applies := false
	switch rec.Condition.Status {
	case musterv1.Status_STATUS_PENDING:
		applies = includesWait && MayAskForHosts(rec)
	case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_UNHEALTHY:
		applies = !hasStarted(rec.Condition)
	}
	since = afterImageWait(rec, since)
	if rec.LateHosts != nil && !includesWait {
		since = max(since, rec.LateHosts.UntilNs)
	}
	isExcused := rec.AwaitsRoles || rec.AwaitsImage || len(rec.Predecessors) > 0 || rec.AfterRestore == heldAfterRestore
	return s.withGrace(since + rec.Timeouts.StartNs), applies && !isExcused
}

// renewStartTimeout lets an attempt and its start timeout begin now, after a wait on its hosts.
func (s *State) renewStartTimeout(rec *musterv1.WorldRecord) {
	rec.AttemptSinceNs = s.core.ClockNs
	if isStarting(rec.Condition) {
		s.renewCondition(rec)
	}
}

// renewCondition lets the present condition of a world, and so its timeout, count from now.
func (s *State) renewCondition(rec *musterv1.WorldRecord) {
	// The time in trouble counts from Condition.SinceNs too, so it is added up first.
	rec.LostNs = s.timeInTrouble(rec)
	rec.Condition.SinceNs, rec.Condition.SinceUnixMs = s.core.ClockNs, s.entry.wallMs
	rec.StartUsedNs = 0
}

// startTimeoutIncludesWait reports whether the wait for hosts counts toward the start timeout of a
// world. It does if the spec has a start timeout of its own. It does not after the world was
// preempted, has given way with its job, has rested, or was requeued.
func (s *State) startTimeoutIncludesWait(rec *musterv1.WorldRecord) bool {
	if rec.Spec.GetTimeouts().GetStartNs() == 0 {
		return false
	}
	if wasPreempted(rec) || s.gaveWay(rec) {
		return false
	}
	return !hasRested(rec) && rec.Requeues == 0
}

// evictUnstarted evicts a world whose start timeout has passed. The reason names what it lacks.
func (s *State) evictUnstarted(w *world) {
	s.endUnhealthyStart(w) // Its last rank may have started under older rules.
	if hasStarted(w.rec.Condition) {
		s.touch(w) // Its job and its account follow.
		return
	}
	n, _ := wantedSize(w.rec.Spec)
	missing := s.whyWaiting(w)
	switch {
	case n == 0:
		missing = "no process joined"
	case missing == "":
		missing = fmt.Sprintf("%d of %d ranks healthy", w.healthy, n)
	}
	s.evict(w, fmt.Sprintf("not Live within %v of its creation (%s)", nanoseconds(w.rec.Timeouts.StartNs), missing))
}

// evictionDeadline returns when a world that has started has been Unhealthy for too long. A world
// with lost ranks is not evicted while it waits for their host, or its program still reports steps.
func (s *State) evictionDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	if rec.Condition.Status != musterv1.Status_STATUS_UNHEALTHY || !hasStarted(rec.Condition) {
		return 0, false
	}
	at := afterImageWait(rec, rec.Condition.SinceNs) + rec.Timeouts.EvictionNs
	if s.byGeneration[rec.Generation].lost > 0 {
		at = max(at, nextStepNs(rec))
	}
	if lostAt, waits := s.lostDeadline(rec); waits && rec.WaitsForHosts {
		at = max(at, lostAt+second) // the episode comes first
	}
	hasKeptRanks := keepsRanksToTheirEnd(rec) && s.byGeneration[rec.Generation].alive.started > 0
	isExcused := rec.AwaitsImage || len(rec.Predecessors) > 0 || hasKeptRanks
	return s.withGrace(at), rec.Timeouts.EvictionNs != Never && !isExcused
}

// keepsRanksToTheirEnd reports whether the cluster's eviction timeout spares a world while one of
// its programs runs. A timeout that the world has asked for applies all the same.
func keepsRanksToTheirEnd(rec *musterv1.WorldRecord) bool {
	keepsPrograms := rec.Spec.GetExec() != nil && !stopsOnFailure(rec.Spec)
	return keepsPrograms && rec.Spec.Timeouts.GetEvictionNs() == 0 && wasSubmittedUnder(rec, keptRanksRunOn)
}

// evictUnhealthy evicts a world whose eviction timeout has passed.
//
// The steps of a program postpone both the eviction and the episode for lost ranks, so both can be
// due at once. Then the restart policy comes first, if the world has one.
func (s *State) evictUnhealthy(w *world) {
	episodeAt, hasLostRanks := s.lostDeadline(w.rec)
	episodeIsDue := hasLostRanks && episodeAt <= s.core.ClockNs
	if episodeIsDue && w.rec.Spec.GetRestart() != nil && s.follows(restartPrecedesEviction) {
		s.beginEpisode(w, false)
		return
	}
	s.evict(w, fmt.Sprintf("unhealthy for %v: %s", nanoseconds(w.rec.Timeouts.EvictionNs), w.rec.Condition.Reason))
}

// evict stops a world, which ends as Failed.
func (s *State) evict(w *world, why string) {
	reason := "evicted: " + why
	failed := &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(reason)}
	s.stopRanks(endAll([]*world{w}, failed), reason)
}
