package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// stopEverything stops all worlds and all Detached members, and then the system. It returns the
// operation; 0 if the system has stopped already.
func (s *State) stopEverything(timeout int64, reason string) uint64 {
	switch s.core.Phase {
	case musterv1.Phase_PHASE_STOPPED:
		return 0
	case musterv1.Phase_PHASE_STOPPING:
		s.hasten(s.stops[s.core.SystemStop], s.procTimeout(timeout, nil))
		return s.core.SystemStop
	}
	s.setPhase(musterv1.Phase_PHASE_STOPPING, reason)
	end := stopped("the system was stopped: " + reason)
	s.endAllJobs(end)
	var running []*world
	for _, w := range s.worldsFrom("") {
		if w.rec.Stop != 0 {
			s.endInstead(w, end)
			s.hastenWorld(s.stops[w.rec.Stop], w, s.procTimeout(timeout, w), timeout != 0)
		} else {
			running = append(running, w)
		}
	}
	return s.beginStop(endAll(running, end), true, timeout, reason)
}

// settlePhase completes the stop of the system once all worlds have ended.
func (s *State) settlePhase() {
	op := s.stops[s.core.SystemStop]
	s.finishStop(op)
	if !op.rec.Done || len(s.worlds) > 0 {
		return
	}
	for m := range sortedMembers(s.detached) {
		s.dropDetached(m)
	}
	s.setPhase(musterv1.Phase_PHASE_STOPPED, "everything has ended")
}

// applyStart starts a stopped system again. The records of ended worlds are kept.
func (s *State) applyStart(q *musterv1.StartRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		switch s.core.Phase {
		case musterv1.Phase_PHASE_RUNNING:
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "the system runs already, as execution %s", s.core.ExecutionId)
		case musterv1.Phase_PHASE_STOPPING:
			return refuse(musterv1.Reason_REASON_SYSTEM_STOPPING, "the system is still stopping: start it when it has stopped")
		}
		if n := len(q.GetExecutionId()); n > MaxName {
			return refuseField(musterv1.Reason_REASON_INVALID, "execution_id", "%d bytes: at most %d", n, MaxName)
		}
		s.core.ExecutionId = q.GetExecutionId()
		s.core.SystemStop = 0
		s.setPhase(musterv1.Phase_PHASE_RUNNING, "execution "+q.GetExecutionId())
		s.forgetStops()
		return &musterv1.Outcome{Body: &musterv1.Outcome_Start{Start: &musterv1.StartResponse{ExecutionId: s.core.ExecutionId, Number: s.core.Number}}}
	})
}

func (s *State) setPhase(p musterv1.Phase, text string) {
	s.core.Phase = p
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_PHASE, Text: PhaseName(p) + ": " + text})
}
