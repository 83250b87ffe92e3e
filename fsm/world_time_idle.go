package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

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
