package fsm

import musterv1 "muster/proto/muster/v1"

// A batch job that cancels itself. Its script has no right to stop a world, so its host reports the
// wish with the exit of a rank. The world then ends as if its owner had stopped it, whatever the
// exit code is. For an array that concerns only this task.
//
// The other nodes end at the same time, and their exits may arrive first. So the wish also takes
// back a failure of the program. A world that ends for another reason, such as its time limit,
// keeps that end, as it does after any stop.
//
// Script: self_cancel.txt.

const selfCancelReason = "its script has cancelled it"

// isSelfCancel reports whether the exit of a rank asks for the end of w.
func (s *State) isSelfCancel(w *world, exit *musterv1.Exit) bool {
	return s.follows(batchJobsCancelThemselves) && exit.GetCancelled() && w.rec.Spec.GetExec().GetSteps()
}

// cancelForScript stops w in the name of its owner.
func (s *State) cancelForScript(w *world) {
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
	end := stoppedCondition(selfCancelReason)
	if w.rec.Stop == 0 {
		s.stopRanks(endAll([]*world{w}, end), selfCancelReason)
	} else {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.End = nil }) // It no longer fails.
		s.endInsteadOfRestart(w, end)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.EndAsked = true
		rec.StoppedBy = rec.Owner
	})
}
