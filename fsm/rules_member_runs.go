package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file applies what hosts report about their programs: that they have started, still run, or
// have ended.
//
// A run is one execution of the program of a rank. Hosts name a run by its spawn order, since the
// rank may take a new incarnation while the program keeps running. The protocol calls such a rank
// "held". The record of a rank has the state of its present run:
//
//	ASSIGNED  No host has accepted an order for it (rules_member_orders.go).
//	ACCEPTED  Its host will start the program once, or report why it cannot.
//	STARTED   The program runs, or ran at the last report of its host.
//	ENDED     The program has ended, or will never start. This is final for the run.
//
// A run may skip states. The health of the rank is a separate fact: a rank can be lost while its
// program runs, and it returns when its host reports that program again.
//
// Only the host of a run can change it. A host that reports any other program than that of a
// present run gets a verdict, and must end that program (HeldVerdict).
//
// When a run ends, the first row that applies decides (endRank):
//
//	situation                                          the rank
//	its host refused to start it, and that is handled  is taken back (rules_failure_restart_hosts.go)
//	it is Completed, Failed or Stopped already         keeps that health
//	its batch job has cancelled itself                 is Stopped (rules_failure_self_cancel.go)
//	it is a target of the stop of its world            is Stopped, whatever its exit code
//	the exit has code 0, no signal and no failure      is Completed
//	any other exit                                     is Failed
//
// Whose fault a failure was is decided in rules_failure_blame.go, and what follows in
// rules_failure_restart.go.
//
// Scripts in testdata: hosts_failure.txt, hosts_cause.txt, hosts_lost.txt, hosts_restart.txt,
// hosts_returns_before_start.txt, hosts_restore_restarted.txt, hosts_unfit.txt, hosts_unwell.txt,
// hosts_stop_dead_agent.txt, restart_undone_stop.txt.

// applyRunReport applies a report about a run. It returns a verdict if the reporter must end the
// program. The report changes nothing unless byItsHost is true.
func (s *State) applyRunReport(run *musterv1.HeldRank, byItsHost bool) *musterv1.Verdict {
	m := id.SeatOf(run.GetProc())
	v := s.HeldVerdict(run.GetProc(), run.GetOrder())
	if v == nil && byItsHost {
		s.updatePresentRun(m, run)
		if run.Exit != nil || s.holdsRank(m, run.Order) {
			return nil
		}
		// The host has returned during a stop that no longer waits for it.
		_, rec := s.lookup(m)
		s.giveUpRun(s.worlds[m.World], rec)
		return &musterv1.Verdict{Proc: m.Ref(0), Kind: musterv1.Verdict_KIND_SUPERSEDED, HeldOrder: run.Order, Replaced: true}
	}
	if run.Exit != nil {
		if byItsHost {
			s.applyLateExit(run)
		}
		return nil // the program has ended, so the reporter has nothing to end
	}
	if v == nil { // the run is present, but another host has it
		v = &musterv1.Verdict{Proc: m.Ref(0), Kind: musterv1.Verdict_KIND_SUPERSEDED, HeldOrder: run.Order}
	}
	v.Replaced = s.mayHaveSuccessor(m, run.Order, byItsHost)
	return v
}

// HeldVerdict returns why a host must end the program that it runs under a spawn order. It returns
// nil if that is the present run of the rank, and the run has not ended.
//
// The verdict is ENDED if the run or its world has ended, and SUPERSEDED if the run was replaced.
// Otherwise it is UNKNOWN.
func (s *State) HeldVerdict(p *musterv1.ProcRef, order uint64) *musterv1.Verdict {
	m := id.SeatOf(p)
	_, rec := s.lookup(m)
	isPresentRun := order != 0 && rec.isHosted() && rec.order == order
	if isPresentRun && rec.assigned() != musterv1.Assignment_STATE_ENDED {
		return nil
	}
	var v *musterv1.Verdict
	if isPresentRun {
		v = &musterv1.Verdict{Kind: musterv1.Verdict_KIND_ENDED, Status: s.worlds[m.World].expectedStatus()}
	} else {
		v = s.unknownOrEnded(m, order, 0)
		hasLaterIncarnation := order != 0 && rec != nil && order < rec.incarnation
		wasReplaced := hasLaterIncarnation || s.wasResizedAway(m, order)
		if v.Kind == musterv1.Verdict_KIND_UNKNOWN && wasReplaced {
			v.Kind = musterv1.Verdict_KIND_SUPERSEDED
		}
	}
	v.Proc = m.Ref(0)
	v.HeldOrder = order
	v.WithinNs = s.strayGrace()
	return v
}

// updatePresentRun applies the report of a host about the present run of rank m, which has not
// ended yet.
func (s *State) updatePresentRun(m id.Seat, run *musterv1.HeldRank) {
	w := s.worlds[m.World]
	slot, rec := s.lookup(m)
	if isUnanswered(rec) {
		s.noteAnswer(w, rec.rank)
	}
	// A hello can report the start and the exit at once, so the notes about the start come first.
	isNewStart := run.Started && rec.assigned() != musterv1.Assignment_STATE_STARTED
	if isNewStart {
		s.noteUlimits(w, rec, run.Capped)
	}
	s.noteLogFile(w, rec, run.LogFileError)
	if run.Exit != nil {
		s.rankEnded(w, slot, s.readmitForRefusal(w, slot, rec, run), run.Exit)
		return
	}
	if isNewStart {
		rec = s.rankStarted(w, slot, rec)
	}
	// A rank that was lost with its host returns when its program runs. Older rules do not wait for
	// the start. A program that has joined must join again instead.
	programRuns := rec.assigned() == musterv1.Assignment_STATE_STARTED || !s.follows(startingRankIsLostWithHost)
	wasLostWithHost := isLost(rec) && !rec.programJoined
	if programRuns && wasLostWithHost && w.rec.Stop == 0 {
		s.rankReturned(w, slot, rec)
	}
}

// readmitForRefusal undoes the loss of a rank whose host returns and refuses to start it. So the
// rank moves as if the host had never been silent, and does not fail. It returns the new record.
func (s *State) readmitForRefusal(w *world, slot Slot, present *record, run *musterv1.HeldRank) *record {
	exit := run.Exit
	isRefusal := exit.Unfit || s.isUnwellExit(exit) || s.isLateExit(exit) || isMissingUserExit(w, exit)
	hasStarted := run.Started || present.assigned() == musterv1.Assignment_STATE_STARTED
	if !w.rec.WaitsForHosts || w.rec.Stop != 0 || !isLostWithHost(present) || hasStarted || !isRefusal {
		return present
	}
	rec := present.clone()
	rec.setHealth(musterv1.Health_HEALTH_UNSPECIFIED, "")
	s.replaceMember(w, slot, rec)
	return rec
}

// rankStarted notes that the program of a rank runs, and returns the new record. The rank becomes
// Alive. With `ready: join` it only does so when its program joins.
func (s *State) rankStarted(w *world, slot Slot, present *record) *record {
	s.cancelSpawn(w, present)
	rec := present.clone()
	rec.setAssigned(musterv1.Assignment_STATE_STARTED)
	if !w.rec.Spec.GetExec().GetReadyJoin() && !hasBegun(rec) {
		rec.health = musterv1.Health_HEALTH_ALIVE
	}
	s.replaceMember(w, slot, rec)
	s.gatherEvent(w, musterv1.Event_KIND_STARTED, rec, "on ", "")
	s.retryRefusedRanks(w, rec.rank)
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
	s.gatherEvent(w, musterv1.Event_KIND_PROC_JOINED, rec, "again, on ", "")
}

// The end of a run.

// rankEnded ends a run with the exit that its host has reported.
func (s *State) rankEnded(w *world, slot Slot, present *record, reported *musterv1.Exit) {
	s.endRank(w, slot, present, s.withoutPrivateFailure(w.rec, reported), true)
}

// endVanishedRuns ends the runs whose orders a host has accepted, but which its hello does not
// list. That happens when a restored state is older than the state of the host, or when the host
// has lost the files of a run with its power.
//
// A run can start while its host still holds back the confirmation, because an earlier order waits
// for its check or its upload. A hello may have been written before such a run, and arrive after
// it. The first hello of an incarnation cannot be late in that way, so it must list that run, too.
func (s *State) endVanishedRuns(member *musterv1.HelloMember, isFirstHello bool) {
	listsAllStarted := isFirstHello && s.follows(firstHelloListsStartedRuns)
	h := s.hostAt(member.Proc.GetRank())
	for m, w := range s.ranksOn(h) {
		slot, rec := s.lookup(m)
		isConfirmed := rec.isRunning() && rec.order <= member.GetHighestOrder()
		hasStarted := rec.isRunning() && rec.assigned() == musterv1.Assignment_STATE_STARTED
		mustBeListed := isConfirmed || (hasStarted && listsAllStarted)
		if mustBeListed && !slices.Contains(member.GetHeld(), rec.order) {
			s.rankVanished(w, slot, rec, "its host no longer runs it")
		}
	}
}

// rankVanished ends a run that its host no longer has, and whose exit it has not reported.
func (s *State) rankVanished(w *world, slot Slot, present *record, why string) {
	s.endRank(w, slot, present, &musterv1.Exit{Failure: why, Lost: true}, false)
}

// endRank ends the present run of a rank, by the table at the top of this file. If witnessed is
// true, the host has seen the exit. Otherwise the state has inferred it.
func (s *State) endRank(w *world, slot Slot, present *record, reported *musterv1.Exit, witnessed bool) {
	if s.isLateExit(reported) && hostMayRefuse(w, present) {
		handled := s.hostIsLate(w, slot, present, reported)
		if handled {
			return
		}
	}
	if isMissingUserExit(w, reported) && hostMayRefuse(w, present) {
		handled := s.hostLacksUser(w, slot, present, reported)
		if handled {
			return
		}
	}
	isUnfitOrUnwell := reported.GetUnfit() || s.isUnwellExit(reported)
	refused := isUnfitOrUnwell && hostMayRefuse(w, present)
	if refused {
		handled := s.hostRefused(w, slot, present, reported)
		if handled {
			return
		}
	}

	s.cancelSpawn(w, present)
	s.followUndoneStop(w, present, reported)
	exit, causeExit := s.exitsToStore(w, present, reported, refused)
	s.keepUsageOfRun(w, exit.Usage)
	text := clip(s.describeEnd(w, exit))
	rec := present.clone()
	rec.setExit(exit)
	cancelsWorld := s.isSelfCancel(w, reported)
	if !hasFinalHealth(rec) {
		switch {
		case cancelsWorld:
			rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.whySelfCancelled(w, reported))
			text = stoppedText(text)
		case s.isStopTarget(w, rec):
			// This exit may show that the trouble of w has another cause than the stored one.
			what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
			s.blameHostShutdown(w, rec, causeExit, what, witnessed)
			s.blameKilledRank(w, rec, causeExit, what, reported.GetOrdered())
			s.blameProgramThatRan(w, rec, causeExit)
			rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
			text = stoppedText(text)
		case text == completedText:
			rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
		default:
			rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
		}
	}
	s.putEnded(w, slot, rec, text, causeExit)
	if cancelsWorld {
		s.cancelForScript(w, s.whySelfCancelled(w, reported))
	}

	// The stop of w may have given this run up already. Its target then gets the real outcome.
	if op, i := s.unreportedTarget(w.rec, rec.seat(), rec.order); op != nil {
		s.storeLateOutcome(op, i, text)
	}
	s.retryRefusedRanks(w, rec.rank)
}

// hostMayRefuse reports whether the exit of a rank can count as a refusal to start it. The rank
// must not have begun, and its world must not be stopping.
func hostMayRefuse(w *world, rec *record) bool { return !hasBegun(rec) && w.rec.Stop == 0 }

// exitsToStore returns two forms of a reported exit. The record of the rank gets exit, which has
// the usage. If the exit begins the trouble of w, the cause gets causeExit, which has more of the
// last lines. If refused is true, the host did not start the rank, and the rank could not move.
func (s *State) exitsToStore(
	w *world, rec *record, reported *musterv1.Exit, refused bool,
) (exit, causeExit *musterv1.Exit) {
	causeExit = clipExit(reported, maxLines)
	exit = clipExit(reported, maxText)
	exit.Usage = s.keptUsage(reported)
	exit.OutOfMemory = s.reportsLackOfMemory(reported)
	causeExit.OutOfMemory = exit.OutOfMemory
	if refused && s.follows(unwellHostsAreSetAside) { // the host is at fault, and not the program
		exit.Lost = true
		causeExit.Lost = true
		causeExit.Unwell = true
	}
	if reported.GetRegistryFailed() && hasImage(w.rec.Spec) {
		exit.RegistryFailed = true
		causeExit.RegistryFailed = true
	}
	causeExit.ByCaller = s.isCausedByCaller(w, reported)
	if s.isUndoneStop(w, rec, reported) {
		// A program may exit with 0 when it is asked to end. The failure keeps it from completing.
		exit.Failure = cmp.Or(exit.Failure, "a restore has undone the stop that it had received")
		causeExit.Failure = exit.Failure
		causeExit.Ordered = true
	}
	return exit, causeExit
}

// clipExit returns the fields of an exit that the state always stores. It keeps at most
// lastLinesBytes of the last lines.
func clipExit(reported *musterv1.Exit, lastLinesBytes int) *musterv1.Exit {
	// Omits 10 fields: exitsToStore adds those that the rules allow.
	return &musterv1.Exit{
		Code:      reported.GetCode(),
		Signal:    reported.GetSignal(),
		Failure:   clip(reported.GetFailure()),
		Lost:      reported.GetLost(),
		LastLines: clipLines(reported.GetLastLines(), lastLinesBytes),
	}
}

// isUndoneStop reports whether a run from before the last restore has ended by an order that this
// state has not given.
func (s *State) isUndoneStop(w *world, rec *record, exit *musterv1.Exit) bool {
	if !s.follows(undoneStopsAreFree) || !exit.GetOrdered() {
		return false
	}
	isFromEarlierEpoch := rec.order < s.core.Epoch
	return isFromEarlierEpoch && !s.isStopTarget(w, rec)
}

// putEnded stores a rank that has ended, emits its event, and finishes its target in a stop. A
// failure may become the cause of the trouble of w, with exit, which may be nil. The text continues
// a sentence that begins with "rank 3 on b".
func (s *State) putEnded(w *world, slot Slot, rec *record, text string, exit *musterv1.Exit) {
	s.replaceMember(w, slot, rec)
	s.gatherEvent(w, musterv1.Event_KIND_ENDED, rec, "on ", ": "+text)
	what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
	s.noteUnhealthyReason(w, what)
	s.targetDone(w, rec.ref(), text)
	if rec.health == musterv1.Health_HEALTH_FAILED {
		s.noteCause(w, rec, exit, what)
		s.stopSystemIfManager(rec, text)
	}
}

// applyLateExit applies an exit that arrives after the end of its world. The stop of that world may
// have given the run up, for example because its host was lost. Then the exit corrects the target
// of the stop and the outcome of the rank. Any other late exit is ignored.
func (s *State) applyLateExit(run *musterv1.HeldRank) {
	m := id.SeatOf(run.GetProc())
	ended := s.endedAt(m.World, run.Order)
	op, i := s.unreportedTarget(ended, m, run.Order)
	if op == nil {
		return
	}
	exit := clipExit(s.withoutPrivateFailure(ended, run.Exit), maxText)
	exit.Usage = s.keptUsage(run.Exit)
	text := stoppedText(describeExit(quotableExit(ended, exit)))
	machine := s.hostAt(op.targets[i].Via.Rank).name
	s.storeLateOutcome(op, i, text)
	s.correctOutcome(ended, m.Rank, exit)

	e := eventOfRanks(ended, musterv1.Event_KIND_ENDED, m.Role, []uint32{m.Rank})
	e.Health = musterv1.Health_HEALTH_STOPPED
	e.Exit = exitKeyOf(exit).message()
	e.Incarnation = op.targets[i].Proc.Incarnation
	e.Machine = machine
	e.Text = fmt.Sprintf("on %s: %s", machine, text)
	s.emit(e)
}

// wasNotStarted reports whether a host has reported that it could not start the program. The codes
// 126 and 127 alone do not show that, since a script that misses a tool exits with the same codes.
func wasNotStarted(e *musterv1.Exit) bool {
	cannotExecute := e.GetCode() == 126 || e.GetCode() == 127
	return cannotExecute && e.GetFailure() != ""
}
