package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// ranksToRenew returns which ranks of w start again by its policy. All do if rank 0 needs another
// host, since they must meet there.
func (s *State) ranksToRenew(w *world) musterv1.RestartPolicy_Ranks {
	h := s.hostOf(w, 0)
	if !s.outlivesMaster(w) && (h == nil || !s.hostRecord(h).isAlive() || w.mustLeave(h) || s.masterMoved(w)) {
		return musterv1.RestartPolicy_RANKS_ALL
	}
	return cmp.Or(w.rec.Spec.GetRestart().GetRanks(), musterv1.RestartPolicy_RANKS_ALL)
}

// mustMove reports whether a rank must end although the others go on: it is stalled or silent, or
// its host is drained or unwell. So it must if a rank of its place has failed, and the host no
// longer offers their devices, or if a GPU of its place has failed.
func (s *State) mustMove(w *world, rank uint32) bool {
	c := w.rec.FirstCause
	p, placed := w.places.Get(placeOf(w.rec, rank))
	if s.follows(withheldDevicesMovePlace) && placed && c.GetMachine() != "" && placeOf(w.rec, c.Rank) == p.Place && s.hostAt(p.Host).withholds(p) {
		return true
	}
	if placed && s.failedGPU(p) != nil {
		return true
	}
	ofProgram := c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED || c.GetFault() == musterv1.Cause_FAULT_PEER
	return w.mustLeave(s.hostOf(w, rank)) || ofProgram && c.GetMachine() != "" && c.GetRank() == rank
}

// judge returns how w ends after its first cause; nil if it starts again.
func (s *State) judge(w *world) *musterv1.Condition {
	policy, cause := w.rec.Spec.GetRestart(), w.rec.FirstCause
	text := cause.GetText()
	lacking := Lacking(w.rec)
	if wasNotStarted(cause.GetExit()) && len(lacking) > 0 {
		text += "; it could not be started on " + printNames(lacking) + " either"
	}
	isFirst := w.rec.Attempt == 1+uint32(len(lacking))
	switch code := exitCode(cause.GetExit()); {
	case isMissing(cause):
		return nil
	case policy == nil, cause.GetExit().GetUnwell() && !w.mayMove(), s.isOfKeptGPU(cause):
	case cause.GetFault() != musterv1.Cause_FAULT_UNSPECIFIED:
		return nil
	case isFirst && (code == 126 || code == 127) && (wasNotStarted(cause.GetExit()) || !s.follows(onlyUnstartedGivesUpAtOnce)):
	case slices.Contains(policy.GiveUpOn, code):
		text = fmt.Sprintf("exit code %d ends it: %s", code, text)
	case s.restartsUsed(w) < policy.MaxRestarts:
		return nil
	case policy.MaxRestarts > 0 && policy.WindowNs > 0:
		text = fmt.Sprintf("gave up after %s within %v: %s", plural(policy.MaxRestarts, "restart"), nanoseconds(policy.WindowNs), s.printCauses(w))
	case policy.MaxRestarts > 0:
		text = fmt.Sprintf("gave up after %s: %s", plural(policy.MaxRestarts, "restart"), s.printCauses(w))
	}
	return &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(text)}
}

// exitCode returns the exit code as a shell has it: 128 plus the signal that ended a program.
func exitCode(exit *musterv1.Exit) uint32 {
	if exit.GetSignal() != 0 {
		return 128 + exit.Signal
	}
	return exit.GetCode()
}

// printCauses returns the cause that a world gives up for, and whether the earlier ones were the
// same.
func (s *State) printCauses(w *world) string {
	first := w.rec.FirstCause
	for _, c := range w.rec.EarlierCauses {
		if c.Fault == musterv1.Cause_FAULT_UNSPECIFIED && c.Text != first.Text {
			return "the last attempt ended because " + first.Text
		}
	}
	return "each attempt ended because " + first.Text
}
