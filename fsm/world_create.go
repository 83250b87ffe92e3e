package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// maxWorlds bounds the living worlds, so that the record of a stop of all of them has a bounded
// size.
const maxWorlds = 1 << 15

func (s *State) checkWorldCount() *musterv1.Outcome {
	return s.checkMoreWorlds(1)
}

// checkMoreWorlds also counts the worlds that jobs may create later, which nothing can refuse then.
func (s *State) checkMoreWorlds(more int) *musterv1.Outcome {
	total, living := len(s.worlds)+s.jobs.claimed.worlds, countOf(s.worlds, func(w *world) string { return w.rec.Team })
	if total+more <= maxWorlds {
		return s.checkShare("worlds", more, total, maxWorlds, func(team string) int { return living(team) + s.claimOfTeam(team).worlds })
	}
	return refuse(musterv1.Reason_REASON_FULL, "there are %d worlds: stop some before you create more", total)
}

// createWorld adds a living world. spec is nil if a member joins a world that was not created.
func (s *State) createWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	w := s.addNewWorld(name, created, spec)
	s.emitCreated(w, spec)
	return w
}

// addNewWorld is createWorld without the event.
func (s *State) addNewWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	s.core.Generation++
	w := newWorld()
	s.addWorld(name, s.core.Generation, w)
	s.putWorld(w, &musterv1.WorldRecord{
		World: name, Generation: s.core.Generation, Created: created, LabelRevision: created, Team: s.entry.rights.Team,
		Timeouts: resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts()),
		// Members of earlier worlds of this name had left by then. A join that is older is refused.
		// Worlds whose records were dropped count with the last one of them.
		LastRemoval: max(s.latestEnded(name).GetEnded(), s.core.LastWorldDropped),
		Condition: &musterv1.Condition{
			Status: musterv1.Status_STATUS_AWAITING_CREATION, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs,
			Reason: "members have joined, but the world has not been created",
		},
	})
	s.findReserved(w)
	if spec != nil {
		s.specify(w, spec)
	}
	return w
}

func (s *State) emitCreated(w *world, spec *musterv1.WorldSpec) {
	text := "by a member's join"
	if spec != nil {
		text = "open"
		if e := spec.Elastic; e != nil {
			text = fmt.Sprintf("with %d to %d procs", e.MinProcs, e.MaxProcs)
		} else if n, definite := wanted(spec); definite {
			text = fmt.Sprintf("with %d procs", n)
		}
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_WORLD_CREATED, World: w.rec.World, Generation: w.rec.Generation, Text: text})
}

// findReserved notes the hosts that are reserved for w.
func (s *State) findReserved(w *world) {
	for _, h := range unsorted(nil, s.pool.reserved) {
		if h.isReservedFor(w.rec) {
			w.reserved.Set(h.name, h)
		}
	}
}

// specify sets the spec of w. Its start timeout begins now.
func (s *State) specify(w *world, spec *musterv1.WorldSpec) {
	s.holdEnvironment(spec)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec, rec.Attempt = asStored(spec), 1
		rec.AttemptSinceNs = s.core.ClockNs
		rec.Totals = s.newTotals()
		if s.follows(usersOwnWorlds) {
			s.entry.rights.sign(rec)
		}
		if s.follows(LeaderSchedules) {
			rec.SlotGpus = s.core.Settings.GetUnrequestedDevices() == DevicesBySlot && !OnlyReserved(spec) && !namesGPUs(spec)
		}
		rec.Timeouts = resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts())
		rec.Condition = &musterv1.Condition{
			Status: musterv1.Status_STATUS_STARTING, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Reason: "starting",
		}
	})
	s.hosted += hostedRanks(spec)
	s.forgetSecrets(w.rec.World)
	s.movedWorld(w.rec)
	s.wait(w)
	s.touch(w)
	s.timer(Timer{AtNs: w.rec.AttemptSinceNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
}
