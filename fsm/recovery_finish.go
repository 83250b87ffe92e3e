package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// limitFinish notes since when a rank of w has completed, if that limits the time of the others.
func (s *State) limitFinish(w *world) {
	if w.rec.Spec.GetFinishWithinNs() == 0 || (w.completed > 0) == (w.rec.CompletedSinceNs != 0) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.CompletedSinceNs = 0; w.completed > 0 {
			rec.CompletedSinceNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimer(TimerFinish, w.rec)
}

// finishDeadline returns when the last ranks of a world must have completed.
func (s *State) finishDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	at := max(rec.CompletedSinceNs, rec.AttemptSinceNs) + rec.Spec.GetFinishWithinNs()
	return s.withGrace(at), rec.CompletedSinceNs != 0 && rec.Stop == 0 && rec.PausedUntilNs == 0
}

// finishLate begins an episode because some ranks of w have not completed in time.
func (s *State) finishLate(w *world) {
	var late []uint32
	for rank, slot := range w.members.from(0) {
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			late = append(late, rank)
		}
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED,
		fmt.Sprintf("%s had not completed %v after the first rank", printRanks(late), nanoseconds(w.rec.Spec.FinishWithinNs))))
	s.beginEpisode(w, true)
}
