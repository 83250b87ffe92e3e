package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// A time limit counts while a world runs, over all its attempts. It does not count while the world
// waits for hosts or pauses.

// keepTime notes since when w has hosts, and since when it runs.
func (s *State) keepTime(w *world) {
	if !s.follows(worldsHaveTimeLimits) || w.rec.Spec.GetExec() == nil {
		return
	}
	placed := w.places.Len() > 0
	runs := placed && (w.alive.all > 0 || w.rec.PausedUntilNs == 0 && len(w.vacant) == 0 && !w.rec.AwaitsRoles)
	_, isBounded := s.maxGraceOf(w.rec)
	runs = runs || isBounded && placed && !s.runsNothing(w) // a program computes even if it never joins
	s.keepIdleTime(w, isBounded && placed && !runs)
	if placed == (w.rec.PlacedNs != 0) && runs == (w.rec.RunningSinceNs != 0) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		s.stopClock(rec)
		if runs {
			rec.RunningSinceNs = nonZero(s.core.ClockNs)
		}
		if !placed {
			rec.PlacedNs = 0
		} else if rec.PlacedNs == 0 {
			rec.PlacedNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimeLimit(w)
}

// stopClock adds the present run of a world to its time.
func (s *State) stopClock(rec *musterv1.WorldRecord) {
	rec.RanNs, rec.RunningSinceNs = TimeUsed(rec, s.core.ClockNs), 0
}

// TimeUsed returns how long a world has run by a time, in nanoseconds.
func TimeUsed(rec *musterv1.WorldRecord, nowNs int64) int64 {
	if rec.RunningSinceNs == 0 {
		return rec.RanNs
	}
	return min(rec.RanNs+nowNs-rec.RunningSinceNs, maxClock)
}

func (s *State) armTimeLimit(w *world) {
	s.armTimer(TimerWarning, w.rec)
	s.armTimer(TimerTimeLimit, w.rec)
}

// timeLimitDeadline returns when a world has used its time. That can be over while it does not run:
// the limit was lowered, or passed while the ranks ended for a restart.
func (s *State) timeLimitDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	limit := rec.Spec.GetTimeLimitNs()
	ok = limit != 0 && rec.Stop == 0 && s.follows(worldsHaveTimeLimits)
	if rec.RunningSinceNs == 0 {
		return rec.AttemptSinceNs, ok && rec.RanNs >= limit
	}
	return rec.RunningSinceNs + limit - rec.RanNs, ok
}

func (s *State) warningDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	at, ok := s.timeLimitDeadline(rec)
	warn := rec.Spec.GetWarn()
	return at - warn.GetBeforeNs(), ok && warn != nil && rec.Warned == 0 && rec.RunningSinceNs != 0
}

// warn lets the hosts of w signal its programs.
func (s *State) warn(w *world) {
	left := nanoseconds(max(w.rec.Spec.TimeLimitNs-TimeUsed(w.rec, s.core.ClockNs), 0)).Round(nanoseconds(second))
	s.emitWorld(w, musterv1.Event_KIND_TIME_LIMIT,
		fmt.Sprintf("its programs get %s: its time limit ends in %v", SignalName(w.rec.Spec.Warn.Signal), left))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Warned = s.core.Number })
	s.announceNotices(w)
}

// endAtTimeLimit stops w, which will be Failed unless it is requeued.
func (s *State) endAtTimeLimit(w *world) {
	reason := fmt.Sprintf("reached its time limit of %v", nanoseconds(w.rec.Spec.TimeLimitNs))
	if s.requeue(w, reason) {
		return
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_TIME_LIMIT, reason))
	s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: reason}), false, 0, reason)
}

// applySetTimeLimit changes the time limit of a world. The leader has checked that this delays no
// reservation, since only it knows those.
func (s *State) applySetTimeLimit(q *musterv1.SetTimeLimitRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		w, limit := s.worlds[q.GetWorld()], q.GetTimeLimitNs()
		if out := s.checkSetTimeLimit(w, q); out != nil {
			return out
		}
		used := TimeUsed(w.rec, s.core.ClockNs)
		if limit != w.rec.Spec.TimeLimitNs {
			text := fmt.Sprintf("its time limit is %v now", nanoseconds(limit))
			s.updateWorld(w, func(rec *musterv1.WorldRecord) {
				if rec.Spec.TimeLimitNs = limit; limit == 0 {
					rec.Spec.Warn, rec.Spec.RequeueAtLimit, text = nil, 0, "it has no time limit now"
				}
				if limit == 0 || used < limit-rec.Spec.GetWarn().GetBeforeNs() {
					rec.Warned = 0
				}
			})
			s.armTimeLimit(w)
			s.cutStop(w)
			s.reviewMove(w)
			s.emitWorld(w, musterv1.Event_KIND_TIME_LIMIT, text)
		}
		answer := &musterv1.SetTimeLimitResponse{TimeUsedNs: used, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetTimeLimit{SetTimeLimit: answer}}
	})
}

// checkSetTimeLimit refuses a limit that w, which may be nil, cannot get. An administrator may
// exceed that of the team.
func (s *State) checkSetTimeLimit(w *world, q *musterv1.SetTimeLimitRequest) *musterv1.Outcome {
	switch {
	case !s.follows(worldsHaveTimeLimits):
		return refuseVersion1()
	case w == nil:
		return s.refuseNoWorld(q.GetWorld())
	case w.rec.End != nil:
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "world %s is stopping: its time limit cannot be changed", w.rec.World)
	case w.rec.Spec.GetExec() == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "world", "world %s has no program, so it can have no time limit", w.rec.World)
	}
	if out := checkGeneration(w.rec, q.GetGeneration()); out != nil {
		return out
	}
	limit, present := q.GetTimeLimitNs(), w.rec.Spec.TimeLimitNs
	if limit != 0 {
		if out := checkTimeLimit("time_limit_ns", limit, w.rec.Spec.Warn); out != nil {
			return out
		}
	}
	if isShorter := limit != 0 && (present == 0 || limit <= present); isShorter || s.entry.rights.IsAdmin() {
		return nil
	}
	return s.checkTeamTime("time_limit_ns", w.rec.Team, w.rec.Spec, limit)
}

// checkTimeLimit refuses a limit outside its range, or one that leaves no time before its warning.
func checkTimeLimit(field string, limit int64, warn *musterv1.TimeWarning) *musterv1.Outcome {
	switch {
	case limit < second || limit > year:
		return refuseField(musterv1.Reason_REASON_INVALID, field, "a time limit of %v: must be 1s to 365 days", nanoseconds(limit))
	case warn.GetBeforeNs() >= limit:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field,
			"the warning would come %v before a time limit of %v: choose a longer limit, or a later warning",
			nanoseconds(warn.BeforeNs), nanoseconds(limit))
	}
	return nil
}

// requeue ends the attempt of a world whose time is over. It returns false if no requeue is left.
func (s *State) requeue(w *world, why string) bool {
	most := w.rec.Spec.GetRequeueAtLimit()
	if !s.follows(limitsRequeue) || w.rec.Requeues >= most {
		return false
	}
	why = fmt.Sprintf("is requeued (%d of %d): %s", w.rec.Requeues+1, most, why)
	if r := s.sharingRole(w.rec); r != nil {
		s.requeueJob(r.job, w, why)
		s.awaitPeers(w)
	}
	s.endTurn(w, "it "+why)
	return true
}

// requeueWarned is requeue for a program that has failed since its warning. Many programs save at
// that signal and exit with a code of their own.
func (s *State) requeueWarned(w *world) bool {
	c, policy := w.rec.FirstCause, w.rec.Spec.GetRestart()
	if r := s.sharingRole(w.rec); r != nil && policy == nil {
		policy = r.jobPolicy()
	}
	if w.rec.Warned == 0 || !mayFollowPeer(c, policy) || !s.requeue(w, "after the warning of its time limit, "+c.Text) {
		return false
	}
	s.clearHost(w.rec, c)
	return true
}

func (s *State) endTurn(w *world, why string) {
	s.blame(w, s.newCause(musterv1.Cause_FAULT_TIME_LIMIT, why))
	s.beginStop([]ending{{world: w, restarting: s.ranksToYield(w), allFailed: true}}, false, 0, why)
}

// takeNewTurn renews the limit and the turn of w if its attempt has ended for a requeue, and
// reports whether it has. The cause may be nil.
func (s *State) takeNewTurn(w *world, cause *musterv1.Cause) bool {
	if !s.follows(limitsRequeue) || cause.GetFault() != musterv1.Cause_FAULT_TIME_LIMIT && w.rec.Requeues >= s.jobRequeues(w.rec) {
		return false
	}
	s.core.Generation++
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Requeues, rec.Turn = max(rec.Requeues+1, s.jobRequeues(rec)), s.core.Generation
		s.keepRunTime(rec)
		rec.RanNs, rec.RunningSinceNs, rec.Warned = 0, 0, 0
	})
	return true
}

func (s *State) jobRequeues(w *musterv1.WorldRecord) uint32 {
	if r := s.sharingRole(w); r != nil {
		return r.job.rec.Requeues
	}
	return 0
}

// requeueJob counts the requeue that w begins, unless another world of j has just begun it.
func (s *State) requeueJob(j *job, w *world, why string) {
	if j.rec.Requeues > w.rec.Requeues {
		return
	}
	s.emitJob(j, 0, clip(fmt.Sprintf("queues again, since world %s %s", w.rec.World, why)))
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.Requeues++
		for _, r := range rec.Roles {
			if r.Past != nil {
				r.Past.RanNs, r.Past.Warned = 0, 0
			}
		}
	})
}

// followRequeue requeues the worlds of j that have not reached a limit of their own.
func (s *State) followRequeue(j *job) {
	if j.rec.Requeues == 0 {
		return
	}
	for _, w := range j.worlds() {
		if w.rec.Requeues >= j.rec.Requeues || w.rec.End != nil {
			continue
		}
		if w.rec.Stop != 0 && w.places.Len() == 0 { // it follows when its stop ends
			continue
		}
		switch s.awaitPeers(w); {
		case w.rec.Stop != 0:
		case w.places.Len() == 0:
			s.takeNewTurn(w, nil)
		default:
			s.endTurn(w, "it is requeued with its job, which has reached a time limit")
		}
	}
}

// awaitPeers lets w get its next hosts together with the worlds of its job that run now. A world
// without hosts comes after those, since it may never fit beside them.
func (s *State) awaitPeers(w *world) {
	switch {
	case AwaitsRegrouping(w.rec):
	case w.places.Len() > 0:
		s.setRegrouping(w, regroupLeaving)
	case w.rec.Regrouping != regroupQueued:
		s.setRegrouping(w, regroupSpare)
	}
}

// A world is idle while it has hosts and its time limit stands still: it pauses, or waits for other
// roles or hosts. After max-grace of that in all, it gives up its hosts. It then rests: it keeps
// its turn, but gets no hosts until it can use them.

// longPause is the longest pause through which a world keeps its hosts, if there is a max-grace.
const longPause = 60 * second

// Rests reports whether a waiting world may get no hosts, since it would run nothing on them. The
// roles that a member of a gang waits for may need that gang to be placed.
func Rests(w *musterv1.WorldRecord) bool {
	return hasRested(w) && (w.PausedUntilNs != 0 || w.AwaitsRoles && w.Gang == 0)
}

func hasRested(w *musterv1.WorldRecord) bool {
	return w.RestedAttempt != 0 && w.RestedAttempt == w.Attempt
}

// keepIdleTime notes whether w is idle. The count begins anew once it has had no hosts.
func (s *State) keepIdleTime(w *world, idle bool) {
	placed := w.places.Len() > 0
	if idle == (w.rec.IdleSinceNs != 0) && (placed || w.rec.IdledNs == 0) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		switch {
		case idle:
			rec.IdleSinceNs = nonZero(s.core.ClockNs)
		case placed:
			rec.IdleSinceNs, rec.IdledNs = 0, min(rec.IdledNs+s.core.ClockNs-rec.IdleSinceNs, maxTimeout)
		default:
			rec.IdleSinceNs, rec.IdledNs = 0, 0
		}
	})
	s.armTimer(TimerIdle, w.rec)
}

func (s *State) idleDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	most, ok := s.maxGraceOf(rec)
	return rec.IdleSinceNs + most - rec.IdledNs, ok && rec.IdleSinceNs != 0 && rec.Stop == 0
}

// PausesLeft returns for how long in all a world may keep its hosts through further pauses, once it
// has run for some time. Beyond longPause it must have run as long as it idles, so a program that
// only fails soon rests, and a long run keeps its hosts through a restart.
func PausesLeft(w *musterv1.WorldRecord, maxGraceNs, ranNs int64) int64 {
	return min(maxGraceNs, max(longPause, ranNs)) - w.IdledNs
}

// restThrough lets w rest at once if it could not keep its hosts until the end of a pause.
func (s *State) restThrough(w *world, pauseNs int64) {
	if most, ok := s.maxGraceOf(w.rec); ok && pauseNs > min(PausesLeft(w.rec, most, TimeUsed(w.rec, s.core.ClockNs)), longPause) {
		s.rest(w)
	}
}

// rest takes the hosts of w, unless it runs something there.
func (s *State) rest(w *world) {
	if s.touch(w); !s.runsNothing(w) {
		return
	}
	if w.places.Len() > 0 {
		s.emitWorld(w, musterv1.Event_KIND_PREEMPTION, "it gives up its hosts while it runs nothing, and keeps its turn in the queue")
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.RestedAttempt = rec.Attempt })
	s.giveUpHosts(w)
}
