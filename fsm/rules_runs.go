package fsm

import (
	"cmp"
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

// rankEnded applies the end of a program that a host ran. A program that its world has asked to
// stop is Stopped, whatever its exit code.
func (s *State) rankEnded(w *world, slot Slot, present *record, reported *musterv1.Exit) {
	s.endRank(w, slot, present, asReported(w.rec, reported), true)
}

// rankVanished applies that a host no longer has a program, and has not reported its end.
func (s *State) rankVanished(w *world, slot Slot, present *record, why string) {
	s.endRank(w, slot, present, &musterv1.Exit{Failure: why, Lost: true}, false)
}

func (s *State) endRank(w *world, slot Slot, present *record, reported *musterv1.Exit, witnessed bool) {
	if lacksUser(w, reported) && !hasBegun(present) && w.rec.Stop == 0 && s.hostLacksUser(w, slot, present, reported) {
		return
	}
	refused := (reported.GetUnfit() || s.isUnwell(reported)) && !hasBegun(present) && w.rec.Stop == 0
	if refused && s.hostRefused(w, slot, present, reported) {
		return
	}
	s.cancelSpawn(w, present)
	first := clipExit(reported, maxLines) // stored if this is the first cause of the world's trouble; it has more lines
	exit := clipExit(reported, maxText)
	exit.Usage = s.keptUsage(reported)
	s.notePeak(w, exit.Usage)
	if refused && s.follows(unwellHostsAreSetAside) {
		first.Lost, first.Unwell, exit.Lost = true, true, true
	}
	if s.isUndoneStop(w, present, reported) {
		// With a failure it does not complete: a program may exit with 0 when it is asked to end.
		exit.Failure = cmp.Or(exit.Failure, "a restore has undone the stop that it had received")
		first.Failure, first.Ordered = exit.Failure, true
	}
	text := clip(s.describeEnd(w, exit))
	rec := present.clone()
	rec.setExit(exit)
	switch {
	case hasBegun(rec) && !rec.isAlive() && !isLost(rec):
	case s.isStopTarget(w, rec):
		what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
		s.blameLost(w, rec, first, what, witnessed)
		s.blameKilled(w, rec, first, what, reported.GetOrdered())
		s.blameProgram(w, rec, first)
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
		text = stoppedText(text)
	case text == completedText:
		rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
	default:
		rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
	}
	s.putEnded(w, slot, rec, text, first)
	if op, i := s.unreported(w.rec, rec.seat(), rec.order); op != nil {
		s.reportedLate(op, i, text)
	}
	s.orderRefused(w, rec.rank)
}

// isUndoneStop reports whether a run from before the last restore has ended by an order that this
// state has not given.
func (s *State) isUndoneStop(w *world, rec *record, exit *musterv1.Exit) bool {
	return s.follows(undoneStopsAreFree) && exit.GetOrdered() && rec.order < s.core.Epoch && !s.isStopTarget(w, rec)
}

// clipExit returns what the state stores of an exit, with at most that many bytes of last lines.
func clipExit(reported *musterv1.Exit, lines int) *musterv1.Exit {
	return &musterv1.Exit{
		Code: reported.GetCode(), Signal: reported.GetSignal(), Failure: clip(reported.GetFailure()), Lost: reported.GetLost(),
		LastLines: clipLines(reported.GetLastLines(), lines),
	}
}

// isLost reports whether the cluster gave a member up because it did not hear from it. Its host
// knows better how its program ended.
func isLost(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_EXPIRED || rec.health == musterv1.Health_HEALTH_CONNECTION_FAILURE
}

// memberEnded applies the report of a member that it has completed or failed. A member that its
// world has asked to stop is Stopped. Only its host can report that a program has completed.
func (s *State) memberEnded(w *world, slot Slot, present *record, r *musterv1.ProcReport) {
	failed := r.Health == musterv1.Health_HEALTH_FAILED
	hasCompleted := r.Health == musterv1.Health_HEALTH_COMPLETED && !present.isHosted()
	if present.role() != musterv1.Role_ROLE_WORKER || !present.isAlive() || !failed && !hasCompleted {
		return
	}
	rec := present.clone()
	text := completedText
	switch {
	case s.isStopTarget(w, rec):
		text = "stopped"
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
	case failed:
		if text = "failed"; r.Cause != "" {
			text = clip("failed: " + w.quoteReason(r.Cause))
		}
		rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
	default:
		rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
	}
	s.putEnded(w, slot, rec, text, nil)
}

// putEnded stores a rank that has ended, with what follows from that.
func (s *State) putEnded(w *world, slot Slot, rec *record, text string, exit *musterv1.Exit) {
	s.replaceMember(w, slot, rec)
	s.gather(w, musterv1.Event_KIND_ENDED, rec, "on ", ": "+text)
	what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
	s.because(w, what)
	s.targetDone(w, rec.ref(), text)
	if rec.health == musterv1.Health_HEALTH_FAILED {
		s.noteCause(w, rec, exit, what)
		s.managerLost(rec, text)
	}
}

// managerLost stops the system if rec managed it.
func (s *State) managerLost(rec *record, what string) {
	if rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM && s.core.Phase == musterv1.Phase_PHASE_RUNNING {
		s.stopEverything(0, fmt.Sprintf("%s, which manages the system, %s", rec.seat(), what))
	}
}

// wasNotStarted reports whether the host says that it could not start the program. The code alone
// does not: a script that misses a tool exits with the same.
func wasNotStarted(e *musterv1.Exit) bool {
	return e.GetFailure() != "" && (e.GetCode() == 126 || e.GetCode() == 127)
}
