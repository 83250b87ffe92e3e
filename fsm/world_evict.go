package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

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
