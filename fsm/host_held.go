package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A rank is held while a host runs its program. Hosts name such a run by its spawn order, since the
// rank may take a new incarnation while the program keeps running.

// HeldVerdict returns why a host must end the program that it runs under a spawn order; nil if the
// program may continue.
func (s *State) HeldVerdict(p *musterv1.ProcRef, order uint64) *musterv1.Verdict {
	m := id.SeatOf(p)
	_, rec := s.lookup(m)
	v := &musterv1.Verdict{Kind: musterv1.Verdict_KIND_ENDED}
	switch {
	case order == 0 || rec.spawnedBy() != order || !rec.isHosted():
		v = s.unknownOrEnded(m, order, 0)
		isReplaced := order != 0 && rec != nil && order < rec.incarnation || s.wasResizedAway(m, order)
		if v.Kind == musterv1.Verdict_KIND_UNKNOWN && isReplaced {
			v.Kind = musterv1.Verdict_KIND_SUPERSEDED
		}
	case rec.assigned() != musterv1.Assignment_STATE_ENDED:
		return nil
	default:
		v.Status = s.worlds[m.World].status()
	}
	v.Proc, v.HeldOrder, v.WithinNs = m.Ref(0), order, s.strayGrace()
	return v
}

// status returns how a world that is stopping will end; else its present status.
func (w *world) status() musterv1.Status {
	if w.rec.End != nil {
		return w.rec.End.Status
	}
	return w.rec.Condition.Status
}

// reportHeld applies a host's report about a program: that it runs, or how it ended. A report about
// a rank of another host changes nothing.
func (s *State) reportHeld(h *musterv1.HeldRank, byItsHost bool) *musterv1.Verdict {
	m := id.SeatOf(h.GetProc())
	v := s.HeldVerdict(h.GetProc(), h.GetOrder())
	if v == nil && !byItsHost {
		v = &musterv1.Verdict{Proc: m.Ref(0), Kind: musterv1.Verdict_KIND_SUPERSEDED, HeldOrder: h.Order}
	}
	if v != nil {
		if h.Exit != nil {
			if byItsHost {
				s.exitedLate(h)
			}
			return nil // the program has ended, so there is nothing to end
		}
		return v
	}
	w := s.worlds[m.World]
	slot, rec := s.lookup(m)
	if h.Started && rec.assigned() != musterv1.Assignment_STATE_STARTED { // a hello may have the exit, too
		s.noteUlimits(w, rec, h.Capped)
	}
	s.noteLogFile(w, rec, h.LogFileError)
	if h.Exit != nil {
		s.rankEnded(w, slot, rec, h.Exit)
		return nil
	}
	if h.Started && rec.assigned() != musterv1.Assignment_STATE_STARTED {
		rec = s.rankStarted(w, slot, rec)
	}
	runs := rec.assigned() == musterv1.Assignment_STATE_STARTED || !s.follows(startingRankIsLostWithHost)
	if runs && isLost(rec) && !rec.claimed && w.rec.Stop == 0 {
		s.rankReturned(w, slot, rec)
	}
	return nil
}

// exitedLate notes how a program ended that its world did not wait for, since its host was lost.
func (s *State) exitedLate(h *musterv1.HeldRank) {
	m := id.SeatOf(h.GetProc())
	w := s.endedAt(m.World, h.Order)
	op, i := s.unreported(w, m, h.Order)
	if op == nil {
		return
	}
	exit := clipExit(asReported(w, h.Exit), maxText)
	exit.Usage = s.keptUsage(h.Exit)
	text := stoppedText(describeExit(quotable(w, exit)))
	machine := s.hostAt(op.targets[i].Via.Rank).name
	s.reportedLate(op, i, text)
	s.correctOutcome(w, m.Rank, exit)
	e := eventOfRanks(w, musterv1.Event_KIND_ENDED, m.Role, []uint32{m.Rank})
	e.Health, e.Exit, e.Incarnation = musterv1.Health_HEALTH_STOPPED, exitKeyOf(exit).message(), op.targets[i].Proc.Incarnation
	e.Machine, e.Text = machine, fmt.Sprintf("on %s: %s", machine, text)
	s.emit(e)
}

// rankStarted notes that a program runs. With `ready: join` it only counts once it has joined.
func (s *State) rankStarted(w *world, slot Slot, present *record) *record {
	s.cancelSpawn(w, present)
	rec := present.clone()
	rec.setAssigned(musterv1.Assignment_STATE_STARTED)
	if !w.rec.Spec.GetExec().GetReadyJoin() && !hasBegun(rec) {
		rec.health = musterv1.Health_HEALTH_ALIVE
	}
	s.replaceMember(w, slot, rec)
	s.gather(w, musterv1.Event_KIND_STARTED, rec, "on ", "")
	s.orderRefused(w, rec.rank)
	return rec
}

// rankReturned gives a new incarnation to a rank that was lost with its host. The host is back, and
// the program has kept running.
func (s *State) rankReturned(w *world, slot Slot, present *record) {
	s.supersede(w, present)
	rec := present.clone()
	rec.incarnation = s.draw()
	rec.setHealth(musterv1.Health_HEALTH_ALIVE, "")
	rec.setFailedActors(nil, 0)
	s.replaceMember(w, slot, rec)
	s.gather(w, musterv1.Event_KIND_PROC_JOINED, rec, "again, on ", "")
}

// failLostRanks fails the ranks whose orders a host has accepted and that it does not run. That
// happens when a restored state is older than the host's.
func (s *State) failLostRanks(member *musterv1.HelloMember) {
	h := s.hostAt(member.Proc.GetRank())
	for m, w := range s.ranksOn(h) {
		slot, rec := s.lookup(m)
		if rec.isRunning() && rec.order <= member.GetHighestOrder() && !slices.Contains(member.GetHeld(), rec.order) {
			s.rankVanished(w, slot, rec, "its host no longer runs it")
		}
	}
}
