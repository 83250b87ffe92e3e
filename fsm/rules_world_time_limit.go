package fsm

import (
	"cmp"
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// This file measures how long a world with a program uses its hosts, and limits that time. Whenever
// a world is settled, trackRunTime decides in which of four states it is:
//
//	state      when                                       what limits it
//	unplaced   it has no hosts                            nothing
//	pulling    it only waits for an image of its job      its agents (rules_world_image_wait.go)
//	running    it has hosts, and countsAsRunning          its time limit
//	idle       it has hosts, but pauses, or waits for     max-grace, if it has one
//	           other roles or further hosts
//
// The time limit counts the running time of all attempts together. It has these steps:
//
//  1. If the spec asks for a warning, the programs get a signal shortly before the limit.
//  2. At the limit the world is requeued, if it has a requeue left. Its attempt ends and uses no
//     restart. It gives up its hosts, and queues behind the waiting worlds with a fresh limit.
//  3. Otherwise the world is stopped and ends as Failed, whatever its restart policy.
//
// A program that fails after its warning is requeued, too. The roles of a job are requeued
// together, but each task of an array has requeues of its own. The turn of a world is its position
// in the queue by age, and only a requeue gives it a new turn.
//
// A world gives up its hosts when it has been idle on them for max-grace in all. It does so at once
// for a pause that is too long. The world then rests: it keeps its turn, but gets no hosts until it
// can use them.
//
// Scripts in testdata: time_limit.txt, requeue.txt, requeue_team.txt and max_grace_idle.txt.

// trackRunTime stores since when w has hosts, since when it runs, and since when it is idle.
func (s *State) trackRunTime(w *world) {
	if !s.follows(worldsHaveTimeLimits) || w.rec.Spec.GetExec() == nil {
		return
	}
	_, hasMaxGrace := s.maxGraceOf(w.rec)
	placed := w.places.Len() > 0
	pulls := s.onlyAwaitsImage(w)
	runs := placed && !pulls && s.countsAsRunning(w, hasMaxGrace)
	s.trackIdleTime(w, hasMaxGrace && placed && !runs && !pulls && !s.awaitsPullOfJob(w))

	wasPlaced := w.rec.PlacedNs != 0
	wasRunning := w.rec.RunningSinceNs != 0
	if placed == wasPlaced && runs == wasRunning {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		s.stopRunClock(rec)
		if runs {
			rec.RunningSinceNs = nonZero(s.core.ClockNs)
		}
		if !placed {
			rec.PlacedNs = 0
		} else if !wasPlaced {
			rec.PlacedNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimeLimit(w)
}

// countsAsRunning reports whether the time of w, which has hosts, counts toward its time limit.
func (s *State) countsAsRunning(w *world, hasMaxGrace bool) bool {
	if s.scriptAwaitsNodes(w) || s.onlyAwaitsLateHost(w) {
		return false
	}
	mayStartRanks := w.rec.PausedUntilNs == 0 && len(w.vacant) == 0 && !w.rec.AwaitsRoles
	if w.alive.all > 0 || mayStartRanks {
		return true
	}
	// A program computes even if it never joins, and so never becomes Alive.
	return hasMaxGrace && !s.runsNothing(w)
}

// stopRunClock adds the present period of running to the time that a world has used, and ends that
// period. rec must be a copy that the caller stores.
func (s *State) stopRunClock(rec *musterv1.WorldRecord) {
	rec.RanNs = TimeUsed(rec, s.core.ClockNs)
	rec.RunningSinceNs = 0
}

// TimeUsed returns how long a world has run by the time nowNs, in nanoseconds. A requeue resets it.
func TimeUsed(rec *musterv1.WorldRecord, nowNs int64) int64 {
	if rec.RunningSinceNs == 0 {
		return rec.RanNs
	}
	return min(rec.RanNs+nowNs-rec.RunningSinceNs, maxClock)
}

// armTimeLimit reports the deadlines of the warning and of the time limit of w to the leader.
func (s *State) armTimeLimit(w *world) {
	s.armTimer(TimerWarning, w.rec)
	s.armTimer(TimerTimeLimit, w.rec)
}

// timeLimitDeadline returns when a world reaches its time limit. A world with a stop operation has
// no such deadline: its limit only affects leaveBy.
func (s *State) timeLimitDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	limit := rec.Spec.GetTimeLimitNs()
	applies := limit != 0 && rec.Stop == 0 && s.follows(worldsHaveTimeLimits)
	if rec.RunningSinceNs == 0 {
		// A world that does not run may be beyond its limit. The limit was lowered, or it passed while
		// the ranks ended for a restart. The deadline is then a time in the past.
		return rec.AttemptSinceNs, applies && rec.RanNs >= limit
	}
	return rec.RunningSinceNs + limit - rec.RanNs, applies
}

// hasUsedUpGrace reports whether max-grace has passed since the time limit of w, which has no stop
// operation. Ranks that started now would be given up at once, and get a further grace as strays.
func (s *State) hasUsedUpGrace(w *world) bool {
	limitAtNs, hasLimit := s.timeLimitDeadline(w.rec)
	maxGrace, hasMaxGrace := s.maxGraceOf(w.rec)
	isOver := hasLimit && hasMaxGrace && limitAtNs+maxGrace <= s.core.ClockNs
	return isOver && s.follows(noAttemptBeyondLimit)
}

// warningDeadline returns when a world is warned of its time limit. It is warned once, and only
// while it runs.
func (s *State) warningDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	limitAt, hasLimit := s.timeLimitDeadline(rec)
	warning := rec.Spec.GetWarn()
	awaitsWarning := warning != nil && rec.Warned == 0
	return limitAt - warning.GetBeforeNs(), hasLimit && awaitsWarning && rec.RunningSinceNs != 0
}

// warnOfTimeLimit notifies the hosts of w that its programs must get the signal of its warning.
func (s *State) warnOfTimeLimit(w *world) {
	leftNs := max(w.rec.Spec.TimeLimitNs-TimeUsed(w.rec, s.core.ClockNs), 0)
	left := nanoseconds(leftNs).Round(nanoseconds(second))
	s.emitWorld(w, musterv1.Event_KIND_TIME_LIMIT,
		fmt.Sprintf("its programs get %s: its time limit ends in %v", SignalName(w.rec.Spec.Warn.Signal), left))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Warned = s.core.Number })
	s.announceNotices(w)
}

// endAtTimeLimit requeues w, which has reached its time limit. If no requeue is left, it stops w,
// which ends as Failed.
func (s *State) endAtTimeLimit(w *world) {
	reason := fmt.Sprintf("reached its time limit of %v", nanoseconds(w.rec.Spec.TimeLimitNs))
	requeued := s.requeue(w, reason)
	if requeued {
		return
	}
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_TIME_LIMIT, reason))
	failed := &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: reason}
	s.stopRanks(endAll([]*world{w}, failed), reason)
}

// A request can change the time limit of a world without a restart.

// applySetTimeLimit changes the time limit of a world, or with 0 removes it. The leader has checked
// that this delays no reservation, since the state does not contain reservations.
func (s *State) applySetTimeLimit(q *musterv1.SetTimeLimitRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		w := s.worlds[q.GetWorld()]
		var refusal *musterv1.Outcome
		used := int64(0)
		if w == nil && s.includesWaiting(q) {
			refusal = s.applyWaitingTimeLimit(q)
			s.settle()
		} else {
			refusal = s.checkSetTimeLimit(w, q)
		}
		if refusal != nil {
			return refusal
		}
		if w != nil {
			used = TimeUsed(w.rec, s.core.ClockNs)
			if limit := q.GetTimeLimitNs(); limit != w.rec.Spec.TimeLimitNs {
				s.changeTimeLimit(w, limit, used)
			}
		}
		answer := &musterv1.SetTimeLimitResponse{TimeUsedNs: used, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetTimeLimit{SetTimeLimit: answer}}
	})
}

// includesWaiting reports whether a request may name a job or a task that has no world.
func (s *State) includesWaiting(q *musterv1.SetTimeLimitRequest) bool {
	return q.GetIncludeWaiting() && s.follows(waitingJobsChangeLimits)
}

// permitSetTimeLimit allows a request to the callers that may change what it names.
func (s *State) permitSetTimeLimit(r Rights, q *musterv1.SetTimeLimitRequest) *musterv1.Refusal {
	if s.includesWaiting(q) {
		return s.permitChangeOfName(r, "update", q.GetWorld())
	}
	return s.permitChange(r, "update", q.GetWorld())
}

// checkSetTimeLimit refuses a limit that w cannot get. w may be nil.
func (s *State) checkSetTimeLimit(w *world, q *musterv1.SetTimeLimitRequest) *musterv1.Outcome {
	switch {
	case !s.follows(worldsHaveTimeLimits):
		return refuseVersion1()
	case w == nil:
		return s.refuseNoWorld(q.GetWorld())
	case w.rec.End != nil:
		return s.refuseJob(musterv1.Reason_REASON_WORLD_STOPPING,
			"world %s is stopping: its time limit cannot be changed", w.rec.World)
	case w.rec.Spec.GetExec() == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "world",
			"world %s has no program, so it can have no time limit", w.rec.World)
	}
	namesItsJob := s.includesWaiting(q) && q.Generation == w.rec.Replica.GetGeneration()
	if out := checkGeneration(w.rec, q.GetGeneration()); out != nil && !namesItsJob {
		return out
	}
	return s.checkNewTimeLimit(w.rec.Team, w.rec.Spec, q.GetTimeLimitNs())
}

// checkNewTimeLimit refuses a limit that a spec cannot get. The greatest limit of the team binds
// neither an administrator nor a request that does not extend the present limit.
func (s *State) checkNewTimeLimit(team string, spec *musterv1.WorldSpec, limit int64) *musterv1.Outcome {
	if limit != 0 {
		if out := checkTimeLimit("time_limit_ns", limit, spec.Warn); out != nil {
			return out
		}
		if present := spec.TimeLimitNs; present == 0 || limit <= present {
			return nil // The world gains no time.
		}
	}
	if s.entry.rights.IsAdmin() {
		return nil
	}
	return s.checkTeamTime("time_limit_ns", team, spec, limit)
}

// checkTimeLimit refuses a limit that is out of range, or that leaves no time before its warning.
// The warning may be nil.
func checkTimeLimit(field string, limit int64, warning *musterv1.TimeWarning) *musterv1.Outcome {
	switch {
	case limit < second || limit > year:
		return refuseField(musterv1.Reason_REASON_INVALID, field,
			"a time limit of %v: must be 1s to 365 days", nanoseconds(limit))
	case warning.GetBeforeNs() >= limit:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field,
			"the warning would come %v before a time limit of %v: choose a longer limit, or a later warning",
			nanoseconds(warning.BeforeNs), nanoseconds(limit))
	}
	return nil
}

// changeTimeLimit stores a new limit of w, which has run for the time used.
func (s *State) changeTimeLimit(w *world, limit, used int64) {
	choose := s.chooseTimeLimit(w.rec.Team, w.rec.Spec, limit)
	s.noteChoice(w, choose)
	s.keepTimeLimitInJob(w, choose)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		setTimeLimit(rec.Spec, limit)
		if limit == 0 {
			rec.Warned = 0
		} else if used < limit-rec.Spec.GetWarn().GetBeforeNs() {
			rec.Warned = 0 // The time of the warning is in the future, so the world is warned again.
		}
	})
	s.armTimeLimit(w)
	s.cutStop(w)
	s.reviewMove(w)
	s.emitWorld(w, musterv1.Event_KIND_TIME_LIMIT, describeTimeLimit(limit))
}

// chooseTimeLimit returns how a new limit for a spec changes the choices of its owner.
func (s *State) chooseTimeLimit(team string, spec *musterv1.WorldSpec, limit int64) func(*musterv1.WorldRecord_Submitted) {
	return func(chosen *musterv1.WorldRecord_Submitted) {
		if s.checkTeamTime("", team, spec, limit) != nil {
			return // The rest of a grant is no choice.
		}
		chosen.TimeLimitNs = limit
		if limit <= chosen.Warn.GetBeforeNs() {
			chosen.Warn = nil
		}
		if limit == 0 {
			chosen.RequeueAtLimit = 0
		}
	}
}

// setTimeLimit writes a limit to a spec. A limit of 0 also removes the warning and the requeues.
func setTimeLimit(spec *musterv1.WorldSpec, limit int64) {
	spec.TimeLimitNs = limit
	if limit == 0 {
		spec.Warn = nil
		spec.RequeueAtLimit = 0
	}
}

func describeTimeLimit(limit int64) string {
	if limit == 0 {
		return "it has no time limit now"
	}
	return fmt.Sprintf("its time limit is %v now", nanoseconds(limit))
}

// A requeue has two halves. endTurn stops the ranks. When they have ended, nextAttempt calls
// takeNewTurn, and releases the hosts. A job counts a requeue as soon as one of its worlds begins
// it, and each world with a lower count then follows.

// requeue begins a requeue of w, whose time is over. It returns false if no requeue is left.
func (s *State) requeue(w *world, why string) bool {
	allowed := w.rec.Spec.GetRequeueAtLimit()
	if !s.follows(limitsRequeue) || w.rec.Requeues >= allowed {
		return false
	}
	why = fmt.Sprintf("is requeued (%d of %d): %s", w.rec.Requeues+1, allowed, why)
	if r := s.roleInWorldLikeJob(w.rec); r != nil {
		s.requeueJob(r.job, w, why)
		s.regroupForRequeue(w)
	}
	s.endTurn(w, "it "+why)
	return true
}

// requeueWarned requeues w if its program has failed after its warning, and reports whether it did.
// Many programs save at that signal, and then exit with a code of their own. So the failure does
// not count against the host either. An exit code on which the policy gives up prevents the
// requeue.
func (s *State) requeueWarned(w *world) bool {
	cause := w.rec.FirstCause
	policy := w.rec.Spec.GetRestart()
	if r := s.roleInWorldLikeJob(w.rec); r != nil && policy == nil {
		policy = r.jobPolicy()
	}
	if w.rec.Warned == 0 || !mayFollowPeer(cause, policy) {
		return false
	}
	requeued := s.requeue(w, "after the warning of its time limit, "+cause.Text)
	if requeued {
		s.withdrawBlameFromHost(w.rec.World, cause)
	}
	return requeued
}

// requeueJob counts the requeue that w begins, unless another world of j has begun it already. It
// also resets the time and the warning that the roles hand on to their next worlds.
func (s *State) requeueJob(j *job, w *world, why string) {
	if j.rec.Requeues > w.rec.Requeues {
		return
	}
	s.emitJob(j, 0, clip(s.jobText("queues again, since world %s %s", w.rec.World, why)))
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.Requeues++
		for _, r := range rec.Roles {
			forgetTimeOfRole(r.Past)
		}
	})
}

// followRequeue requeues the worlds of j that have not yet taken part in its latest requeue.
func (s *State) followRequeue(j *job) {
	if j.rec.Requeues == 0 {
		return
	}
	for _, w := range j.worlds() {
		if w.rec.Requeues >= j.rec.Requeues || w.rec.End != nil {
			continue
		}
		if w.rec.Stop != 0 && w.places.Len() == 0 {
			continue // The world follows when its stop is over.
		}
		s.regroupForRequeue(w)
		switch {
		case w.rec.Stop != 0:
			s.widenEpisode(w) // The world takes its new turn in nextAttempt.
		case w.places.Len() == 0:
			s.takeNewTurn(w, nil)
		default:
			s.endTurn(w, "it is requeued with its job, which has reached a time limit")
		}
	}
}

// regroupForRequeue lets w get its next hosts together with the other worlds of its job that have
// hosts now. A world without hosts comes after those worlds, since it may never fit beside them.
// rules_pool_preemption.go explains regrouping.
func (s *State) regroupForRequeue(w *world) {
	switch {
	case AwaitsRegrouping(w.rec):
		return
	case w.places.Len() > 0:
		s.setRegrouping(w, regroupLeaving)
	case w.rec.Regrouping != regroupQueued:
		s.setRegrouping(w, regroupSpare)
	}
}

// TurnOf orders worlds by their arrival in the queue. No two worlds have the same turn.
//
// A world with requeue_at_limit does not fail at its time limit. It ends its attempt, gives up its
// hosts, and waits at the back of the queue with a new turn and a fresh limit. The worlds of a job
// of roles do so together, and share one count.
func TurnOf(w *musterv1.WorldRecord) uint64 { return cmp.Or(w.Turn, w.Generation) }

// endTurn stops the ranks of w for a requeue.
func (s *State) endTurn(w *world, why string) {
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_TIME_LIMIT, why))
	s.stopRanks([]ending{{world: w, restarting: s.ranksToYield(w), allFailed: true}}, why)
}

// takeNewTurn completes a requeue of w, and reports whether there was one. There was if the attempt
// has ended at the time limit, if the job of w has more requeues than w, or if a request has asked
// for one (rules_failure_requeue.go). The cause is nil if no attempt has ended.
func (s *State) takeNewTurn(w *world, cause *musterv1.Cause) bool {
	if !s.follows(limitsRequeue) {
		return false
	}
	endedAtLimit := cause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT
	isForLimit := endedAtLimit || w.rec.Requeues < s.jobRequeues(w.rec)
	wasAsked := w.rec.RequeueAsked
	if !isForLimit && !wasAsked {
		return false
	}
	s.core.Generation++ // Turns are compared with generations, so they come from the same counter.
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if isForLimit {
			rec.Requeues = max(rec.Requeues+1, s.jobRequeues(rec))
		} else if cause.GetFault() == musterv1.Cause_FAULT_REQUEST {
			rec.AskedRequeues++
		}
		if wasAsked {
			rec.RequeueAsked = false
			rec.RestedAttempt = rec.Attempt // It gets no hosts during its pause.
		}
		rec.Turn = s.core.Generation
		s.keepRunTime(rec)
		rec.RanNs = 0
		rec.RunningSinceNs = 0
		rec.Warned = 0
	})
	if wasAsked {
		s.withdrawGrants(w)
	}
	return true
}

// jobRequeues returns how often the job of a world was requeued. It returns 0 if the world shares
// no requeues with a job.
func (s *State) jobRequeues(w *musterv1.WorldRecord) uint32 {
	if r := s.roleInWorldLikeJob(w); r != nil {
		return r.job.rec.Requeues
	}
	return 0
}

// The following functions limit the idle time. They apply only to worlds with a max-grace.

// trackIdleTime stores since when w is idle, and how long it was idle before. That sum starts at 0
// again once w has no hosts.
func (s *State) trackIdleTime(w *world, idle bool) {
	placed := w.places.Len() > 0
	wasIdle := w.rec.IdleSinceNs != 0
	mustReset := !placed && w.rec.IdledNs != 0
	if idle == wasIdle && !mustReset {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		switch {
		case idle:
			rec.IdleSinceNs = nonZero(s.core.ClockNs)
		case placed:
			rec.IdledNs = min(rec.IdledNs+s.core.ClockNs-rec.IdleSinceNs, maxTimeout)
			rec.IdleSinceNs = 0
		default:
			rec.IdledNs = 0
			rec.IdleSinceNs = 0
		}
	})
	s.armTimer(TimerIdle, w.rec)
}

// idleDeadline returns when a world has been idle on its hosts for max-grace in all.
func (s *State) idleDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	maxGrace, hasMaxGrace := s.maxGraceOf(rec)
	isIdle := rec.IdleSinceNs != 0 && rec.Stop == 0
	return rec.IdleSinceNs + maxGrace - rec.IdledNs, hasMaxGrace && isIdle
}

// longPause is the longest pause through which a world keeps its hosts, if it has a max-grace.
const longPause = 60 * second

// giveUpHostsForPause takes the hosts of w at the start of a pause, if w may not keep them until
// the end of that pause.
func (s *State) giveUpHostsForPause(w *world, pauseNs int64) {
	maxGrace, ok := s.maxGraceOf(w.rec)
	if !ok {
		return
	}
	left := PausesLeft(w.rec, maxGrace, TimeUsed(w.rec, s.core.ClockNs))
	if pauseNs > min(left, longPause) {
		s.giveUpIdleHosts(w)
	}
}

// PausesLeft returns for how long in all a world may keep its hosts through further pauses, once it
// has run for ranNs. It may be idle for a minute or as long as it has run, but at most for
// max-grace. So a program that keeps failing early loses its hosts, and a long run keeps them
// through a restart.
func PausesLeft(w *musterv1.WorldRecord, maxGraceNs, ranNs int64) int64 {
	return min(maxGraceNs, max(longPause, ranNs)) - w.IdledNs
}

// giveUpIdleHosts takes the hosts of w and lets it rest, unless it still runs a program there. The
// nodes of a batch job that only wait for the others are stopped first.
func (s *State) giveUpIdleHosts(w *world) {
	s.touch(w)
	if !s.runsNothing(w) && !s.scriptAwaitsNodes(w) {
		return
	}
	if w.places.Len() > 0 {
		s.emitWorld(w, musterv1.Event_KIND_PREEMPTION,
			"it gives up its hosts while it runs nothing, and keeps its turn in the queue")
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.RestedAttempt = rec.Attempt })
	s.giveUpHosts(w)
}

// Rests reports whether a waiting world must get no hosts, since it would run nothing on them. It
// has given up idle hosts in this attempt, and still pauses or waits for other roles.
func Rests(w *musterv1.WorldRecord) bool {
	if !hasRested(w) {
		return false
	}
	// A member of a gang does not rest for other roles, since those may need the gang to be placed.
	restsForRoles := w.AwaitsRoles && w.Gang == 0
	return w.PausedUntilNs != 0 || restsForRoles
}

// hasRested reports whether idle hosts or a requeue have let a world rest in its present attempt.
func hasRested(w *musterv1.WorldRecord) bool {
	return w.RestedAttempt != 0 && w.RestedAttempt == w.Attempt
}
