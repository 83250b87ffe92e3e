package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// applyDue applies the deadlines that the leader has seen pass, unless something has moved them
// since.
func (s *State) applyDue(d *musterv1.Due) *musterv1.Outcome {
	for _, o := range d.Starts {
		if w := s.worldDue(TimerStart, o.GetGeneration()); w != nil && w.rec.AttemptSinceNs == o.GetSinceNs() {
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
	}
	for _, o := range d.Evictions {
		if w := s.worldDue(TimerEviction, o.GetGeneration()); w != nil && w.rec.Condition.SinceNs == o.GetSinceNs() {
			s.evict(w, fmt.Sprintf("unhealthy for %v: %s", nanoseconds(w.rec.Timeouts.EvictionNs), w.rec.Condition.Reason))
		}
	}
	for _, generation := range d.Restarts {
		if s.isDue(TimerPause, generation) {
			s.beginAttempt(s.byGeneration[generation])
		}
	}
	for _, generation := range d.LostHosts {
		if w := s.worldDue(TimerLost, generation); w != nil {
			s.touch(w)
		}
	}
	for _, generation := range d.Finishes {
		if w := s.worldDue(TimerFinish, generation); w != nil {
			s.finishLate(w)
		}
	}
	for _, generation := range d.Hangs {
		if s.isDue(TimerStall, generation) {
			s.nameStalled(s.byGeneration[generation])
		}
	}
	for _, operation := range d.Stops {
		if s.isDue(TimerStop, operation) {
			s.stopTimedOut(s.stops[operation])
		}
	}
	for _, generation := range d.Ended {
		if s.isDue(TimerRetention, generation) {
			s.dropEnded(slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool { return rec.Generation == generation }))
		}
	}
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

// worldDue returns the living world whose deadline has passed; nil if it has not, or while the
// brake is on.
func (s *State) worldDue(kind TimerKind, generation uint64) *world {
	if s.Braked() || !s.isDue(kind, generation) {
		return nil
	}
	return s.byGeneration[generation]
}

// evict stops a world, which will be Failed.
func (s *State) evict(w *world, why string) {
	reason := "evicted: " + why
	s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(reason)}), false, 0, reason)
}
