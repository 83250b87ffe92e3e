package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A restart after a failure of the program counts toward the limit of its world. It ceases to count
// when the program gets further than before, or when it leaves the window of the policy.

// maxCounted is the number of restarts that a world lists, and so the greatest limit with a window.
const maxCounted = 256

// areIndependent reports whether the steps of one rank of a world say nothing about the others.
func (s *State) areIndependent(rec *musterv1.WorldRecord) bool {
	return s.follows(restartsCountPerRank) && rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED
}

// restartsUsed returns the number of restarts that count now.
func (s *State) restartsUsed(w *world) uint32 {
	n, _ := s.countedRestarts(w)
	return n
}

// countedRestarts returns the number of restarts that count now, and those of them that w lists.
func (s *State) countedRestarts(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	rec, independent := w.rec, s.areIndependent(w.rec)
	further := rec.Step > rec.EarlierStep
	if further && !independent {
		return 0, nil
	}
	n = rec.Restarts - min(rec.Restarts, uint32(len(rec.Counted)))
	if further && len(rec.Counted) < maxCounted {
		n = 0 // those of version 1, whose ranks are unknown
	}
	window := rec.Spec.GetRestart().GetWindowNs()
	listed = slices.DeleteFunc(slices.Clone(rec.Counted), func(r *musterv1.CountedRestart) bool {
		return window > 0 && s.core.ClockNs-r.AtNs >= window || independent && s.stepOf(w, r.Rank) > r.Step
	})
	return n + uint32(len(listed)), listed
}

// stepOf returns the last step that the present run of a rank has reported.
func (s *State) stepOf(w *world, rank uint32) uint64 {
	if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec != nil {
		return rec.extras().progress.GetStep()
	}
	return 0
}

// countRestart is countedRestarts with the episode that ends now. Call it before the ranks start
// again, which forgets their steps.
func (s *State) countRestart(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	n, listed = s.countedRestarts(w)
	cause := w.rec.FirstCause
	counts := cause.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED
	if !counts && !s.follows(freeRestartRecounts) {
		return w.rec.Restarts, nil
	}
	if counts {
		n++
	}
	if counts && (s.areIndependent(w.rec) || w.rec.Spec.GetRestart().GetWindowNs() > 0) {
		now := &musterv1.CountedRestart{AtNs: s.core.ClockNs, Rank: cause.GetRank(), Step: s.stepOf(w, cause.GetRank())}
		for _, r := range listed {
			if r.Rank == now.Rank {
				now.Step = max(now.Step, r.Step)
			}
		}
		listed = append(listed[max(0, len(listed)-maxCounted+1):], now)
	}
	return n, listed
}
