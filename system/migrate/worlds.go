package migrate

import (
	"slices"

	"muster/fsm"
	"muster/proto/earlier"
	musterv1 "muster/proto/muster/v1"
)

const (
	endedBy       = "ended by the migration from the earlier release " + earlier.Release
	programsEnded = endedBy + ": running programs of its agents cannot be taken over"
	managerCause  = "it managed the system of the earlier release " + earlier.Release + ": let it join again"
)

func (s *state) convertWorlds() {
	for _, w := range s.ended {
		setAttempt(w)
	}
	for _, w := range s.worlds {
		setAttempt(w.WorldRecord)
		switch hasProgram := w.Spec.GetExec() != nil; {
		case slices.ContainsFunc(w.procs, wasOrdered), hasProgram && !w.isUntouched():
			s.endPrograms(w, programsEnded)
		case hasProgram && !fsm.CanPlace(w.Spec):
			s.endPrograms(w, endedBy+": it needs more hosts than a world may have now")
		case hasProgram:
			w.procs = nil // the scheduler assigns them again
			w.Condition.Status, w.Condition.Reason = musterv1.Status_STATUS_PENDING, "waits for hosts"
			s.report.Waiting = append(s.report.Waiting, w.World)
		default:
			s.keepMembers(w)
		}
	}
	s.forgetEnded()
}

// setAttempt counts the only attempt that a world could have.
func setAttempt(w *musterv1.WorldRecord) {
	if w.Spec != nil {
		w.Attempt = 1
	}
}

// wasOrdered reports whether a host may have started the program of a rank.
func wasOrdered(p *musterv1.ProcRecord) bool { return p.Assignment != nil && !awaitsOrder(p) }

func awaitsOrder(p *musterv1.ProcRecord) bool {
	return p.Assignment.GetState() == musterv1.Assignment_STATE_ASSIGNED && p.Assignment.Order == 0 && p.Health == 0
}

// isUntouched reports whether a world with a program has done nothing but wait for hosts.
func (w *world) isUntouched() bool {
	hasRun := w.Condition.WasLive || w.MasterAddress != "" || w.FirstCause != nil
	return !hasRun && w.Stop == 0 && !slices.ContainsFunc(w.procs, func(p *musterv1.ProcRecord) bool { return !awaitsOrder(p) })
}

// keepMembers converts a world whose members have joined by themselves.
func (s *state) keepMembers(w *world) {
	w.procs = slices.DeleteFunc(w.procs, awaitsOrder)
	for _, p := range w.procs {
		if p.Health != musterv1.Health_HEALTH_ALIVE {
			continue
		}
		// The new cluster cannot hear a manager, and would stop all worlds when its lease ends.
		if s.report.Members++; p.Mode == musterv1.Mode_MODE_MANAGING_SYSTEM {
			s.expire(p, managerCause)
		}
	}
	switch w.Condition.Status {
	case musterv1.Status_STATUS_AWAITING_CREATION:
		if len(w.procs) == 0 && !w.reserved {
			s.end(w, musterv1.Status_STATUS_STOPPED, endedBy+": it was never created, and its hosts serve too many worlds")
		}
	case musterv1.Status_STATUS_UNHEALTHY: // the earlier release had no status Starting
		if w.InTrouble = w.Condition.WasLive || slices.ContainsFunc(w.procs, isUnhealthy); !w.InTrouble {
			w.Condition.Status = musterv1.Status_STATUS_STARTING
		}
	case musterv1.Status_STATUS_STOPPING:
		w.InTrouble = w.End.GetStatus() == musterv1.Status_STATUS_FAILED
	}
}

func isUnhealthy(p *musterv1.ProcRecord) bool {
	return p.Health != musterv1.Health_HEALTH_COMPLETED && (p.Health != musterv1.Health_HEALTH_ALIVE || p.FailedActorCount > 0)
}

// endPrograms ends a world with programs. One that was stopping keeps the end that it was to have.
func (s *state) endPrograms(w *world, reason string) {
	s.report.Ended = append(s.report.Ended, w.World)
	if w.End != nil {
		s.end(w, w.End.Status, reason+"; it was stopping: "+w.End.Reason)
	} else {
		s.end(w, musterv1.Status_STATUS_STOPPED, reason)
	}
}

// end turns a living world into an ended one, which keeps the outcomes of its ranks.
func (s *state) end(w *world, status musterv1.Status, reason string) {
	reason = fsm.Clip(reason)
	// Omits Detail.
	w.Condition = &musterv1.Condition{
		Status: status, SinceNs: s.core.ClockNs, SinceUnixMs: s.core.WallMs, Reason: reason, WasLive: w.Condition.WasLive,
	}
	w.Ended = s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_WORLD_STATUS, World: w.World, Generation: w.Generation, Status: status, Text: reason,
	})
	w.InTrouble = false
	for _, p := range w.procs {
		if p.Health == musterv1.Health_HEALTH_ALIVE || p.Health == 0 {
			p.Health, p.Cause, p.SinceUnixMs = musterv1.Health_HEALTH_STOPPED, endedBy, s.core.WallMs
		}
	}
	parts, complete := s.packer.Pack(w.Generation, w.procs)
	if !complete {
		s.noteChange("world %s keeps the outcomes of only some ranks, because the space for them is full", w.World)
	}
	s.outcomes, s.ended = append(s.outcomes, parts...), append(s.ended, w.WorldRecord)
	delete(s.byName, w.World)
}

// forgetEnded removes the worlds that have ended from the list of living ones.
func (s *state) forgetEnded() {
	s.worlds = slices.DeleteFunc(s.worlds, func(w *world) bool { return s.byName[w.World] == nil })
}
