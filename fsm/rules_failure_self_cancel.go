package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A batch job that cancels itself. Its script has no right to stop a world, so its host reports the
// wish with the exit of a rank. The world then ends as if its owner had stopped it, whatever the
// exit code is. For an array that concerns only this task.
//
// The other nodes end at the same time, and their exits may arrive first. So the wish also takes
// back a failure of the program. A world that ends for another reason, such as its time limit,
// keeps that end, as it does after any stop.
//
// An allocation has no script. Its first node ends it in this way for a task, or because its caller
// has gone without a lease for the leader to act on (view_leases.go).
//
// Script: self_cancel.txt.

// AttendedLabel marks a world that is of no use without its caller, such as that of `muster shell`.
// Without a WorldSpec.Lease, the leader stops such a world if it waits for hosts, and its owner has
// ceased to query the queue.
const AttendedLabel = "muster-attended"

// IsAttended reports whether a world has AttendedLabel.
func IsAttended(w *musterv1.WorldRecord) bool {
	return slices.ContainsFunc(w.Labels, func(l *musterv1.Label) bool { return l.Key == AttendedLabel })
}

// isCausedByCaller reports whether the caller of an allocation answers for the exit of a rank.
func (s *State) isCausedByCaller(w *world, exit *musterv1.Exit) bool {
	return s.follows(callersAnswerForExits) && exit.GetByCaller() && w.rec.Spec.GetExec().GetSteps()
}

// whySelfCancelled returns the reason for the end that an exit asks for.
func (s *State) whySelfCancelled(w *world, exit *musterv1.Exit) string {
	switch {
	case s.isCausedByCaller(w, exit):
		return "its caller has gone"
	case s.follows(callersAnswerForExits) && IsAttended(w.rec): // an older agent does not say why
		return "it was cancelled on its first node"
	}
	return "its script has cancelled it"
}

// isSelfCancel reports whether the exit of a rank asks for the end of w.
func (s *State) isSelfCancel(w *world, exit *musterv1.Exit) bool {
	return s.follows(batchJobsCancelThemselves) && exit.GetCancelled() && w.rec.Spec.GetExec().GetSteps()
}

// cancelForScript stops w in the name of its owner.
func (s *State) cancelForScript(w *world, reason string) {
	cause := w.rec.FirstCause
	blamesProgram := cause != nil && isProgramAtFault(cause)
	if w.rec.End != nil && !(w.isFailing() && blamesProgram) {
		s.endInsteadOfRestart(w, w.rec.End)
		return
	}
	if blamesProgram {
		s.withdrawBlameFromHost(w.rec.World, cause)
		s.setFirstCause(w, nil)
	}
	end := stoppedCondition(reason)
	if w.rec.Stop == 0 {
		s.stopRanks(endAll([]*world{w}, end), reason)
	} else {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.End = nil }) // It no longer fails.
		s.endInsteadOfRestart(w, end)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.EndAsked = true
		rec.StoppedBy = rec.Owner
	})
}
