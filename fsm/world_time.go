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
