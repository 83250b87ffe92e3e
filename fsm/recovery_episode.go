package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// An attempt is one run of all ranks of a world. Its first failure begins an episode: ranks end,
// and the next attempt begins, or the world ends. An episode is a stop operation that ends ranks
// and not always their world, so both have the same orders and deadlines.

const (
	// keptWithoutPolicy is how long a lost host keeps its ranks if its world is not restarted.
	keptWithoutPolicy = 30 * second
	// pausesLived is how many times its pause an attempt must live, so that the next pause is the
	// first one again.
	pausesLived = 10
)

// heal begins an episode if a rank of w has failed, or if it was lost and had time to return.
func (s *State) heal(w *world) {
	s.leaveFailedGPU(w)
	if w.rec.Stop != 0 || !stopsOnFailure(w.rec.Spec) {
		return
	}
	if (w.lost > 0) != (w.rec.LostSinceNs != 0) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			if rec.LostSinceNs = 0; w.lost > 0 {
				rec.LostSinceNs = nonZero(s.core.ClockNs)
			}
		})
	}
	at, isLost := s.lostDeadline(w.rec)
	switch {
	case w.failed > 0 || isLost && s.core.ClockNs >= at:
		s.beginEpisode(w, false)
	case isLost:
		s.timer(Timer{AtNs: at, Kind: TimerLost, ID: w.rec.Generation})
	}
}

// lostDeadline returns when the lost ranks of a world count as failed; ok is false if there are
// none, or if only its eviction timeout decides.
//
// A program whose ranks need each other is left alone while it makes steps: then only the way to
// the host is cut.
func (s *State) lostDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	spec := rec.Spec
	if rec.LostSinceNs == 0 || rec.Stop != 0 || spec.GetExec() == nil {
		return 0, false
	}
	w := s.byGeneration[rec.Generation]
	if !s.isRestarted(rec) && w.hostless == 0 {
		return 0, false
	}
	wait := int64(keptWithoutPolicy)
	if s.isRestarted(rec) {
		wait = 0
	}
	if spec.ReplaceAfterNs != nil {
		wait = *spec.ReplaceAfterNs
	}
	if w.hostless == 0 { // a program is silent; its host may be lost as well, and expire soon
		wait = max(wait, rec.Timeouts.LeaseNs)
	}
	if s.areIndependent(rec) {
		return rec.LostSinceNs + wait, true
	}
	return max(rec.LostSinceNs+wait, nextStepNs(rec)), true
}

// nextStepNs returns the time by which a world's program must report another step to count as
// progressing; 0 if it reports no steps.
func nextStepNs(rec *musterv1.WorldRecord) int64 {
	if rec.StepNs == 0 {
		return 0
	}
	return rec.StepNs + max(3*rec.StepTimeNs, 2*rec.Timeouts.ReportIntervalNs)
}

// beginEpisode ends what must end before the next attempt. With allFailed that is every rank that
// still runs.
func (s *State) beginEpisode(w *world, allFailed bool) {
	s.blameGPU(w) // for a stall
	if s.requeueWarned(w) {
		return
	}
	s.blamePeer(w)
	s.excuseDependents(w)
	e := ending{world: w, end: s.judge(w), allFailed: allFailed, notBeforeNs: s.leasesEnd(w)}
	if e.end == nil {
		e.restarting = s.ranksToRenew(w)
	}
	s.beginStop([]ending{e}, false, 0, w.rec.FirstCause.GetText())
}

// leasesEnd returns when the hosts of w are lost if they are silent. An episode does not give up
// their ranks earlier, so that blameHost can correct its cause.
func (s *State) leasesEnd(w *world) (atNs int64) {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); s.hostRecord(h).isAlive() {
			atNs = max(atNs, s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs())
		}
	}
	return atNs
}
