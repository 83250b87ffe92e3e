package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Restarts: what follows a failure.
//
// An attempt is one run of all ranks of a world. Its first failure begins an episode, in which
// ranks end. After that the next attempt begins, or the world ends. An episode is a stop operation
// that need not end its world, so it has the orders and deadlines of any stop
// (rules_world_stop.go).
//
//  1. A rank fails, or stays lost until lostDeadline: beginEpisodeIfDue. A stall, a failed GPU and
//     ranks that outlast --finish-within begin an episode, too. That time counts from the first
//     completion, or from the start of the attempt if a completed rank was spared.
//  2. beginEpisode completes the first cause (rules_failure_blame.go). afterFailure decides whether
//     the world restarts or fails, and ranksToRenew whether all ranks end or only some.
//  3. The ranks end. Meanwhile later evidence may correct the cause, and so the decision.
//  4. nextAttempt counts the restart, renews the ranks, and gives up the hosts that the world
//     cannot keep. Drains, preemptions and requests end an attempt through the same step.
//  5. After the pause, beginAttempt lets the ranks start.
//
// Lost ranks may return for --replace-after. The default is five minutes, but a world that has
// asked for restarts only waits until other hosts have room. Steps of the program extend that time,
// unless the lost ranks are paused or independent (--restart rank). lostDeadline also has the rules
// for a program that is silent while its host reports.
//
// A world that keeps its ranks after a failure has no step 1 (stopsOnFailure). One that was warned
// of its time limit may be requeued instead (requeueWarned). Otherwise the first row that applies
// decides in step 2:
//
//	the program is missing, and another host may have it                            restart
//	  (rules_failure_restart_hosts.go)
//	the world has no restart policy                                                 fail
//	it cannot leave an unwell host, or the cause blames a GPU of a reserved host    fail
//	the program is not at fault, even if no restart is left                         restart
//	the host could not execute it in the first attempt; an exit 127 is not enough   fail
//	its exit code is in give_up_on, or --max-restarts restarts count already        fail
//	otherwise                                                                       restart
//
// Independent ranks restart partially. Completed ranks are spared, and so are running and starting
// ones, unless they are to blame or must move. But all start again if rank 0 needs another host. A
// partial restart begins a new attempt, too, and all ranks share one limit.
//
// The fault in the first cause determines the price of a restart (countRestart, nextPause):
//
//	fault      counts toward --max-restarts   pause
//	program    yes                            doubles with each restart, up to a limit
//	peer       no                             the policy's first pause, but at most a second
//	request    no                             none
//	any other  no                             the rest of a pause that has begun already
//
// The last row includes FAULT_EARLIER: a rank that a partial restart has spared fails before the
// world is Live again. That failure still belongs to the previous episode (isOfPreviousEpisode), so
// the number of the attempt stays, too. Further failures during an episode cost nothing either.
//
// The doubling starts afresh after an attempt that has lived ten times as long as the program's
// previous pause. With first_at_once, the first restart has no pause. Neither has one that starts
// afresh, but its attempt must also have lived ten times as long as the policy's first pause.
//
// A restart is counted only in step 4, so a correction during the episode needs no refund. It
// ceases to count when it leaves the policy's window, or the program is replaced, or reports a step
// beyond those of all earlier attempts. An independent rank clears only its own restarts in that
// way, by passing the furthest step at which it has failed.
//
// For example, a world has 2 restarts and a first pause of 4 s. It crashes at once, and pauses for
// 4 s. Attempt 2 loses a host, which costs nothing. Attempt 3 crashes after 30 s, and the pause is
// 8 s; after 40 s it would be 4 s. A crash of attempt 4 fails the world, unless it got further.
//
// Scripts: restart_all.txt, restart_failed.txt, restart_hosts.txt, restart_codes.txt,
// restart_independent.txt, restart_window.txt, restart_standby.txt and restart_finish.txt.

// The beginning of an episode.

// beginEpisodeIfDue begins an episode if a rank of w has failed, or is lost and has had its time to
// return. Until that time is over, it only sets a timer. It runs whenever w is settled.
func (s *State) beginEpisodeIfDue(w *world) {
	s.restartForFailedGPU(w)
	if w.rec.Stop != 0 || !stopsOnFailure(w.rec.Spec) {
		return
	}
	s.noteLostSince(w)
	deadline, hasDeadline := s.lostDeadline(w.rec)
	lossIsFinal := hasDeadline && s.core.ClockNs >= deadline
	switch {
	case w.failed > 0 || lossIsFinal:
		s.beginEpisode(w, false)
	case hasDeadline:
		s.reportTimer(Timer{AtNs: deadline, Kind: TimerLost, ID: w.rec.Generation})
	}
}

// noteLostSince stores the time at which w began to have lost ranks, and clears it when w has none.
func (s *State) noteLostSince(w *world) {
	if w.rec.AwaitsRoom {
		s.worldChanged(w) // the scheduler must see the hosts that are reserved for w
	}
	hasLostRanks := w.lost > 0
	isNoted := w.rec.LostSinceNs != 0
	if hasLostRanks == isNoted {
		return
	}
	awaitsRoom := hasLostRanks && s.keepsPlaceWithoutRoom(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.AwaitsRoom = awaitsRoom
		rec.LostSinceNs = 0
		if hasLostRanks {
			rec.LostSinceNs = nonZero(s.core.ClockNs)
		}
	})
	if !hasLostRanks && w.rec.WaitsForHosts { // their wait may have postponed the eviction
		s.armTimer(TimerEviction, w.rec)
	}
}

// replaceAfterWithoutPolicy is how long a lost host keeps its ranks by default, if its world would
// not be restarted, and has no WorldRecord.waits_for_hosts.
const replaceAfterWithoutPolicy = 30 * second

// lostDeadline returns when the lost ranks of a world count as failed. ok is false if no rank is
// lost, or if only the world's eviction timeout decides.
//
// If the ranks need each other, the deadline moves on while the program reports steps. Those show
// that the lost ranks still run, and that only the cluster's connection to their host is cut.
func (s *State) lostDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	spec := rec.Spec
	if rec.LostSinceNs == 0 || rec.Stop != 0 || spec.GetExec() == nil {
		return 0, false
	}
	w := s.byGeneration[rec.Generation]
	isRestarted := s.isRestarted(rec) // w or its job has a policy to restart it
	// If no rank was lost with its host, the lost programs have joined and missed their own leases.
	onlyProgramsAreSilent := w.hostless == 0
	if !isRestarted && onlyProgramsAreSilent {
		return 0, false
	}
	var waitNs int64
	switch {
	case rec.AwaitsRoom:
		waitNs = patientWaitNs
	case rec.WaitsForHosts && !onlyProgramsAreSilent:
		waitNs = s.waitForHost(rec)
	case spec.ReplaceAfterNs != nil:
		waitNs = *spec.ReplaceAfterNs
	case isRestarted:
		waitNs = 0
	default:
		waitNs = replaceAfterWithoutPolicy
	}
	if onlyProgramsAreSilent { // their host may be dead as well, and expire soon
		waitNs = max(waitNs, rec.Timeouts.LeaseNs)
	}
	if s.areIndependent(rec) || s.lostRunsPause(w) {
		return s.lostSince(rec) + waitNs, true
	}
	return max(s.lostSince(rec)+waitNs, nextStepNs(rec)), true
}

// nextStepNs returns the time by which a world's program must report another step to count as
// progressing. It returns 0 if the program has reported no step in this attempt.
func nextStepNs(rec *musterv1.WorldRecord) int64 {
	if rec.StepNs == 0 {
		return 0
	}
	return rec.StepNs + max(3*rec.StepTimeNs, 2*rec.Timeouts.ReportIntervalNs)
}

// beginEpisode decides whether w restarts or fails, and stops the ranks that must end first. With
// allFailed, every rank that still runs must end, even if the policy restarts single ranks.
func (s *State) beginEpisode(w *world, allFailed bool) {
	s.blameKnownGPUFault(w) // the cause of a stall has not passed through noteCause
	requeued := s.requeueWarned(w)
	if requeued {
		return
	}
	s.blameWaitingPeer(w)
	s.blamePeerWorld(w)
	s.blameLateCrash(w)
	e := ending{world: w, end: s.afterFailure(w), allFailed: allFailed, notBeforeNs: s.leasesEnd(w)}
	if e.end == nil {
		e.restarting = s.ranksToRenew(w)
	}
	s.stopRanks([]ending{e}, w.rec.FirstCause.GetText())
}

// afterFailure decides by the first cause of w whether the world restarts or fails. It returns nil
// for a restart, and otherwise the condition in which w ends. The first case that applies decides.
//
// Two cases concern a program that could not be started. If another host may be tried
// (mayTryOtherHost), the cause blames the host, and isMissingPath holds. Otherwise it blames the
// program, and cannotBeExecuted fails a first attempt at once, even with restarts left.
func (s *State) afterFailure(w *world) *musterv1.Condition {
	policy := w.rec.Spec.GetRestart()
	cause := w.rec.FirstCause
	exit := cause.GetExit()
	// lacking has a host for each recent attempt that missed the program. Those do not count.
	lacking := Lacking(w.rec)
	isFirstAttempt := w.rec.Attempt == 1+uint32(len(lacking))
	text := cause.GetText()
	if wasNotStarted(exit) && len(lacking) > 0 {
		text += "; it could not be started on " + printNames(lacking) + " either"
	}
	switch {
	case isMissingPath(cause):
		return nil // another host may have the program, and trying it needs no policy
	case policy == nil:
		return failed(text)
	case exit.GetUnwell() && !w.mayMoveOffUnwellHost():
		return failed(text) // the world cannot leave a host that is unwell
	case s.isReservedGPUAtFault(cause):
		return failed(text) // the next attempt would get the failed GPU again
	case !isProgramAtFault(cause):
		return nil // the program is not at fault, so the restart is free
	case isFirstAttempt && s.cannotBeExecuted(exit):
		return failed(text) // no further attempt would differ
	case slices.Contains(policy.GiveUpOn, exitCode(exit)):
		return failed(fmt.Sprintf("exit code %d ends it: %s", exitCode(exit), text))
	case s.restartsUsed(w) < policy.MaxRestarts:
		return nil
	case policy.MaxRestarts == 0:
		return failed(text)
	case policy.WindowNs > 0:
		return failed(fmt.Sprintf("gave up after %s within %v: %s",
			plural(policy.MaxRestarts, "restart"), nanoseconds(policy.WindowNs), s.printCauses(w)))
	default:
		return failed(fmt.Sprintf("gave up after %s: %s", plural(policy.MaxRestarts, "restart"), s.printCauses(w)))
	}
}

// cannotBeExecuted reports whether an exit shows that the program is missing or not executable.
// Older rules trusted the codes 126 and 127 alone, although a script that misses a tool exits with
// them, too.
func (s *State) cannotBeExecuted(exit *musterv1.Exit) bool {
	if code := exitCode(exit); code != 126 && code != 127 {
		return false
	}
	return wasNotStarted(exit) || !s.follows(onlyUnstartedGivesUpAtOnce)
}

// signalCodeBase is what a shell adds to the number of a signal to report it as an exit code.
const signalCodeBase = 128

// exitCode returns the exit code as a shell reports it, also for a program that a signal has ended.
// exit may be nil.
func exitCode(exit *musterv1.Exit) uint32 {
	if exit.GetSignal() != 0 {
		return signalCodeBase + exit.Signal
	}
	return exit.GetCode()
}

// printCauses describes the cause for which w gives up. The wording shows whether the earlier
// failures of its program were the same.
func (s *State) printCauses(w *world) string {
	last := w.rec.FirstCause
	for _, c := range w.rec.EarlierCauses {
		if isProgramAtFault(c) && c.Text != last.Text {
			return "the last attempt ended because " + last.Text
		}
	}
	return "each attempt ended because " + last.Text
}

// leasesEnd returns the time by which all living hosts of w are lost if they stay silent. An
// episode does not give up their ranks earlier, so that blameLostHost can still correct its cause.
func (s *State) leasesEnd(w *world) (atNs int64) {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); s.hostRecord(h).isAlive() {
			atNs = max(atNs, s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs())
		}
	}
	return atNs
}

// ranksToRenew returns which ranks of w start again. If rank 0 changes its host, all ranks do,
// since they must meet there. Otherwise the policy decides. It also decides if independent ranks go
// on without the host of rank 0, whose own ranks have completed (outlivesMaster).
func (s *State) ranksToRenew(w *world) musterv1.RestartPolicy_Ranks {
	if !s.outlivesMaster(w) && s.rankZeroChangesHost(w) {
		return musterv1.RestartPolicy_RANKS_ALL
	}
	return cmp.Or(w.rec.Spec.GetRestart().GetRanks(), musterv1.RestartPolicy_RANKS_ALL)
}

// rankZeroChangesHost reports whether rank 0 of w needs another host, or already has another host
// than that at which the ranks have met.
func (s *State) rankZeroChangesHost(w *world) bool {
	h := s.hostOf(w, 0)
	if h == nil || !s.hostRecord(h).isAlive() {
		return true
	}
	return s.mustMoveOffHost(w, h) || s.masterMoved(w)
}

// mustEndInPartialRestart reports whether a rank must end in an episode that lets other ranks go
// on.
func (s *State) mustEndInPartialRestart(w *world, rank uint32) bool {
	cause := w.rec.FirstCause
	namesRank := cause.GetMachine() != ""
	p, placed := w.places.Get(placeOf(w.rec, rank))
	beganInPlace := placed && namesRank && placeOf(w.rec, cause.Rank) == p.Place
	switch {
	case s.follows(withheldDevicesMovePlace) && beganInPlace && s.hostAt(p.Host).withholds(p):
		return true // a rank of its place has failed, and the host no longer offers their devices
	case placed && s.failedGPU(p) != nil:
		return true // a GPU of its place has failed
	case s.mustMoveOffHost(w, s.hostOf(w, rank)):
		return true // its host is drained, is unwell, or lacks the program
	case namesRank && cause.Rank == rank:
		// The rank is the cause, but may still run because it is only stalled or silent.
		return isProgramAtFault(cause) || cause.Fault == musterv1.Cause_FAULT_PEER
	default:
		return false
	}
}

// The next attempt.

// nextAttempt ends the episode of w, once all ranks have ended that had to. It renews those ranks,
// and gives up the hosts that w cannot keep. The ranks start after a pause, if there is one.
func (s *State) nextAttempt(w *world) {
	s.cordonFailingHost(w) // the cause is final
	all := w.rec.Restarting == musterv1.RestartPolicy_RANKS_ALL
	pauseNs := max(s.nextPause(w), pauseOfRequeue(w.rec))
	cause := w.rec.FirstCause
	var ranks []uint32 // those that start again
	for rank, slot := range w.members.from(0) {
		if all || s.startsAgainInPartialRestart(w, s.recs.at(slot)) {
			ranks = append(ranks, rank)
		}
	}
	s.bookEpisode(w)
	s.closeAttemptOfBill(w)
	s.advanceAttempt(w, pauseNs)
	s.renewRanks(w, ranks)

	requeuesBefore := w.rec.Requeues
	gaveUpAllHosts := s.giveUpHostsAfterEpisode(w, cause, all)
	// The leave-by time of the stop is cleared only now. The call above needs it to limit the
	// programs that still run on the hosts that w gives up (endStrays).
	if w.rec.LeaveByNs != 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LeaveByNs, rec.GiveUpNs = 0, 0 })
	}
	s.armTimeLimit(w)
	s.armTimer(TimerIdle, w.rec)
	s.armTimer(TimerPreemption, w.rec)
	ranksMeetAnew := all || (gaveUpAllHosts && !s.outlivesMaster(w))
	if ranksMeetAnew {
		s.setMaster(w, nil, 0)
	}
	restart := s.describeEpisode(w, endedEpisode{
		cause:     cause,
		isWhole:   all || gaveUpAllHosts || len(ranks) == int(Size(w.rec.Spec)),
		isAtLimit: w.rec.Requeues > requeuesBefore,
	})
	s.emitRestarted(w, ranks, restart, fmt.Sprintf("for attempt %d", w.rec.Attempt))
	s.takeGrowth(w)

	if h := s.drainedHost(w); h != nil { // its drain began during the episode
		e := s.blameDrain(w, h, "") // stores the drain as the first cause
		s.stopRanks([]ending{e}, w.rec.FirstCause.Text)
		return
	}
	switch {
	case pauseNs > 0:
		s.beginPause(w)
	case s.hasUsedUpGrace(w):
		s.endAtTimeLimit(w)
	default:
		s.beginAttempt(w)
	}
}

// nextPause returns the pause before the next attempt of w, in nanoseconds.
func (s *State) nextPause(w *world) int64 {
	policy := w.rec.Spec.GetRestart()
	switch fault := w.rec.FirstCause.GetFault(); {
	case fault == musterv1.Cause_FAULT_REQUEST || policy == nil:
		return 0
	case fault == musterv1.Cause_FAULT_PEER: // the program may fail again at once, while a host is silent
		return min(policy.PauseNs, second)
	case !isProgramAtFault(w.rec.FirstCause): // the rest of a pause that has begun already
		return max(w.rec.PausedUntilNs-s.core.ClockNs, 0)
	default:
		return s.backoffAfterFailure(w, policy)
	}
}

// pausesToResetBackoff is how many times as long as its pause an attempt must live, so that the
// backoff starts afresh.
const pausesToResetBackoff = 10

// backoffAfterFailure returns the pause after a failure of the program, in nanoseconds. It doubles
// with each restart, and starts afresh after an attempt that has lived long enough.
func (s *State) backoffAfterFailure(w *world, policy *musterv1.RestartPolicy) int64 {
	isFirstRestart := w.rec.Restarts == 0
	previousNs := w.rec.PauseNs
	livedNs := w.rec.FirstCause.GetAtNs() - afterImageWait(w.rec, w.rec.AttemptSinceNs)
	if policy.FirstAtOnce && s.follows(firstRestartMaySkipPause) {
		// The previous pause may be 0, which any attempt outlives. So the policy's pause counts, too.
		if isFirstRestart || livedNs >= pausesToResetBackoff*max(previousNs, policy.PauseNs) {
			return 0
		}
	}
	if isFirstRestart || livedNs >= pausesToResetBackoff*previousNs {
		return policy.PauseNs
	}
	return max(policy.PauseNs, min(2*previousNs, policy.MaxPauseNs))
}

// startsAgainInPartialRestart reports whether a rank starts again after an episode that has let
// other ranks go on. It does if the episode has stopped it, or if it neither runs nor has
// completed.
func (s *State) startsAgainInPartialRestart(w *world, rec *record) bool {
	if s.isStopTarget(w, rec) {
		return true
	}
	// A rank that is not Alive is healthy only if it has completed.
	return !rec.isAlive() && !isHealthy(rec) && !s.isBeingStarted(w, rec)
}

// isBeingStarted reports whether a rank has an order to start on a host that w keeps. The program
// may run already, so the failure of another rank is no reason to start it again.
//
// That also holds for a host that is closed or no longer fits, as long as it lives. The episode has
// not stopped the rank, so that host could start it after its successor has started elsewhere.
func (s *State) isBeingStarted(w *world, rec *record) bool {
	if !s.follows(restartSparesStartingRanks) || hasBegun(rec) || rec.order == 0 {
		return false
	}
	p, placed := w.places.Get(placeOf(w.rec, rec.rank))
	return placed && (s.isUsable(w, p) || s.holdsStartingRanks(p))
}

// isUsable reports whether the host of a place is open, and has what the place needs.
func (s *State) isUsable(w *world, p *musterv1.PlaceRecord) bool {
	h := s.hostAt(p.Host)
	isOpen := h.size.Slots > 0 || s.takesAsBackfill(h, w)
	return isOpen && s.stillFits(w, p)
}

// holdsStartingRanks reports whether a place keeps such ranks even if it is not usable.
func (s *State) holdsStartingRanks(p *musterv1.PlaceRecord) bool {
	return s.follows(closedHostsKeepStartingRanks) && s.hostRecord(s.hostAt(p.Host)).isAlive()
}

// isAnyBeingStarted reports whether a rank of a place isBeingStarted.
func (s *State) isAnyBeingStarted(w *world, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() && s.isBeingStarted(w, rec) {
			return true
		}
	}
	return false
}

// advanceAttempt changes the record of w from its episode to the next attempt, which begins after a
// pause. It counts the restart, and moves the first cause to the earlier causes.
func (s *State) advanceAttempt(w *world, pauseNs int64) {
	restarts, counted := s.countRestart(w)
	fault := w.rec.FirstCause.GetFault()
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Restarts, rec.Counted = restarts, counted
		if isProgramAtFault(rec.FirstCause) {
			rec.PauseNs = pauseNs // only failures of the program feed the backoff
		}
		rec.PausedUntilNs = s.core.ClockNs + pauseNs

		// With FAULT_EARLIER the failure belongs to the previous episode. That episode has advanced
		// the number already, and the world has not been Live since.
		if fault != musterv1.Cause_FAULT_EARLIER {
			rec.Attempt++
		}
		rec.AttemptNumber = s.core.Number
		rec.EarlierStep = max(rec.EarlierStep, rec.Step)
		rec.Step, rec.StepNs, rec.StepTimeNs = 0, 0, 0

		rec.Stop = 0
		rec.Restarting = musterv1.RestartPolicy_RANKS_UNSPECIFIED
		rec.LostSinceNs, rec.AwaitsRoom = 0, false
		rec.Stalled, rec.Slow = nil, nil
		addEarlierCause(rec, rec.FirstCause)
		rec.FirstCause = nil
	})
}

// renewRanks gives new incarnations to those of some ranks that hosts run or will run. It forgets
// processes that joined by themselves and have ended, since a host can start their ranks.
func (s *State) renewRanks(w *world, ranks []uint32) {
	for _, rank := range ranks {
		slot, rec := s.lookup(id.Worker(w.rec.World, rank))
		switch {
		case rec.isHosted() && replacesInPlace(w, rec): // the episode has let it wait on
			s.restartInPlace(w, rank)
		case rec.isHosted():
			s.restartRank(w, rank)
		case !rec.isAlive():
			s.dropMember(w, slot)
			s.noteMemberRemoval(w)
		}
	}
	for _, p := range w.places.Values() {
		s.assignRanks(w, p.Place)
	}
}

// giveUpHostsAfterEpisode takes from w the hosts that its next attempt cannot or should not have.
// It reports whether w has given up all its hosts for a requeue, a fresh time limit or a
// preemption. cause is that of the episode, and all is true if all ranks start again.
func (s *State) giveUpHostsAfterEpisode(w *world, cause *musterv1.Cause, all bool) (gaveUpAll bool) {
	isRequeued := s.takeNewTurn(w, cause) || s.yieldToQueue(w, cause)
	hasFreshTime := s.renewTimeLimit(w, cause)
	isPreempted := cause.GetFault() == musterv1.Cause_FAULT_PREEMPTION
	endedBeforePreemption := all && w.rec.Preemption != nil // a pending preemption has nothing left to end
	gaveUpAll = isRequeued || hasFreshTime || isPreempted || endedBeforePreemption
	if gaveUpAll {
		s.releaseHosts(w)
		s.setPreemption(w, nil)
	}
	s.vacateClosedHosts(w)
	s.vacateFailingHost(w, cause)
	return gaveUpAll
}

// vacateClosedHosts gives up the places of w whose hosts are lost, closed or no longer fit. A place
// stays while a program is alive there, or is being started.
func (s *State) vacateClosedHosts(w *world) {
	for _, p := range w.places.Values() {
		if !s.isUsable(w, p) && !s.isAnyAlive(w, p) && !s.isAnyBeingStarted(w, p) {
			s.vacatePlace(w, p)
		}
	}
}

// drainedHost returns a host of w whose drain stops w, or nil if there is none.
func (s *State) drainedHost(w *world) *host {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); s.drainStops(h, w) {
			return h
		}
	}
	return nil
}

// beginPause lets w wait until PausedUntilNs, when a timer calls beginAttempt. Meanwhile w waits
// for the hosts that it lacks, and gives up those that it may not keep for so long.
func (s *State) beginPause(w *world) {
	pause := time.Duration(w.rec.PausedUntilNs - s.core.ClockNs)
	reason := fmt.Sprintf("attempt %d begins after a pause of %v", w.rec.Attempt, pause)
	s.setDetailedCondition(w, musterv1.Status_STATUS_RESTARTING, reason, s.detail(musterv1.Detail_CODE_PAUSES))
	s.reportTimer(Timer{AtNs: w.rec.PausedUntilNs, Kind: TimerPause, ID: w.rec.Generation})
	s.updateWaiting(w)
	s.giveUpHostsForPause(w, int64(pause))
}

// beginAttempt ends the pause of w, and lets its ranks start. The start timeout counts from here.
func (s *State) beginAttempt(w *world) {
	s.awaitRoles(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.PausedUntilNs = 0
		rec.AttemptSinceNs = s.core.ClockNs
	})
	s.setCondition(w, musterv1.Status_STATUS_STARTING, fmt.Sprintf("attempt %d is starting", w.rec.Attempt))
	s.reportTimer(Timer{AtNs: s.core.ClockNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
	s.armTimer(TimerFinish, w.rec)
	s.updateWaiting(w)
	s.touch(w)
	s.scheduleSpawns(w)
}

// isOfPreviousEpisode reports whether the failure of a rank still belongs to the previous episode.
// It does if the rank was started before the present attempt, and the world was not Live since.
func (w *world) isOfPreviousEpisode(rec *record) bool {
	isOfEarlierAttempt := rec.spawnedBy() != 0 && rec.spawnedBy() < w.rec.AttemptNumber
	return isOfEarlierAttempt && !w.rec.Condition.WasLive
}

// Counting restarts. WorldRecord.restarts is their number. If restarts can cease to count one by
// one, WorldRecord.counted also lists the latest. They can with a window, or independent ranks.

// maxCounted is the number of restarts that a world lists, and so the greatest limit with a window.
const maxCounted = 256

// countRestart returns the result of countedRestarts, plus the present restart if the program is at
// fault. It stores nothing. Call it before the ranks are renewed, since that forgets their steps.
func (s *State) countRestart(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	n, listed = s.countedRestarts(w)
	cause := w.rec.FirstCause
	isFree := !isProgramAtFault(cause)
	if isFree {
		if !s.follows(freeRestartRecounts) {
			return w.rec.Restarts, nil // older rules kept even the restarts that had ceased to count
		}
		return n, listed
	}
	needsList := s.areIndependent(w.rec) || w.rec.Spec.GetRestart().GetWindowNs() > 0
	if !needsList {
		return n + 1, listed
	}
	// The new entry has the furthest known step of the failed rank. If the ranks are independent,
	// the restart ceases to count when that rank passes this step.
	rank := cause.GetRank()
	furthestStep := s.stepOf(w, rank)
	for _, earlier := range listed {
		if earlier.Rank == rank {
			furthestStep = max(furthestStep, earlier.Step)
		}
	}
	kept := listed[max(0, len(listed)-maxCounted+1):]
	return n + 1, append(kept, &musterv1.CountedRestart{AtNs: s.core.ClockNs, Rank: rank, Step: furthestStep})
}

// restartsUsed returns the number of restarts that count toward the limit of w at present.
func (s *State) restartsUsed(w *world) uint32 {
	n, _ := s.countedRestarts(w)
	return n
}

// countedRestarts returns the number of restarts that count at present, and those of them that w
// lists. A restart ceases to count in these cases:
//
//   - It is listed, and is older than the policy's window.
//   - The ranks need each other, and the program has passed the steps of all earlier attempts.
//   - The ranks are independent, and the rank that failed has passed the step of that restart.
func (s *State) countedRestarts(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	rec := w.rec
	independent := s.areIndependent(rec)
	gotFurther := rec.Step > rec.EarlierStep
	if gotFurther && !independent {
		return 0, nil
	}
	// Unlisted restarts have no entry in Counted: the world needs no list, the list has dropped
	// them, or version 1 has counted them. They have no time, so no window clears them.
	unlisted := rec.Restarts - min(rec.Restarts, uint32(len(rec.Counted)))
	if gotFurther && len(rec.Counted) < maxCounted {
		unlisted = 0 // the list has dropped none, so they are from version 1: any rank clears them
	}
	windowNs := rec.Spec.GetRestart().GetWindowNs()
	listed = slices.DeleteFunc(slices.Clone(rec.Counted), func(restart *musterv1.CountedRestart) bool {
		if windowNs > 0 && s.core.ClockNs-restart.AtNs >= windowNs {
			return true
		}
		return independent && s.stepOf(w, restart.Rank) > restart.Step
	})
	return unlisted + uint32(len(listed)), listed
}

// areIndependent reports whether the steps of one rank of a world say nothing about the others.
// That is assumed if its policy restarts single ranks.
func (s *State) areIndependent(rec *musterv1.WorldRecord) bool {
	return s.follows(restartsCountPerRank) && rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED
}

// stepOf returns the last step that the present run of a rank has reported, or 0 if there is none.
func (s *State) stepOf(w *world, rank uint32) uint64 {
	if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec != nil {
		return rec.extras().progress.GetStep()
	}
	return 0
}

// Ranks that finish late. With --finish-within, the other ranks have a limited time to complete
// after the first has. Exceeding it is a failure of the program.

// noteCompletedSince stores the time at which the first rank of w completed, if w limits the time
// of the others. It clears that time when w has no completed rank.
func (s *State) noteCompletedSince(w *world) {
	hasCompletedRanks := w.completed > 0
	isNoted := w.rec.CompletedSinceNs != 0
	if w.rec.Spec.GetFinishWithinNs() == 0 || hasCompletedRanks == isNoted {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.CompletedSinceNs = 0
		if hasCompletedRanks {
			rec.CompletedSinceNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimer(TimerFinish, w.rec)
}

// finishDeadline returns when the last ranks of a world must have completed. Ranks that start again
// get the whole time in their new attempt. Only an edited file sets CompletedSinceNs in a world
// without finish_within, which may not even have a spec.
func (s *State) finishDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	sinceNs := afterImageWait(rec, max(rec.CompletedSinceNs, rec.AttemptSinceNs))
	runs := rec.Stop == 0 && rec.PausedUntilNs == 0 && !rec.AwaitsImage && !s.isQueuedAgain(rec)
	isLimited := rec.Spec.GetFinishWithinNs() != 0 || !s.follows(finishNeedsLimit)
	ok = rec.CompletedSinceNs != 0 && runs && isLimited
	return s.withGrace(sinceNs + rec.Spec.GetFinishWithinNs()), ok
}

// failUnfinishedRanks begins an episode because some ranks of w have not completed in time.
func (s *State) failUnfinishedRanks(w *world) {
	var late []uint32
	for rank, slot := range w.members.from(0) {
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			late = append(late, rank)
		}
	}
	text := fmt.Sprintf("%s had not completed %v after the first rank",
		printRanks(late), nanoseconds(w.rec.Spec.FinishWithinNs))
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, text))
	s.beginEpisode(w, true)
}
