package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An attempt is one run of all ranks of a world. Its first failure begins an episode: ranks end,
// and the next attempt begins, or the world ends. An episode is a stop operation that ends ranks
// and not always their world, so both have the same orders and deadlines.

const (
	// keptWithoutPolicy is how long a lost host keeps its ranks if its world is not restarted.
	keptWithoutPolicy = 30 * second
	// pausesLived is how many times its pause an attempt must live, so that the next pause is the
	// first one again.
	pausesLived = 10
)

// heal begins an episode if a rank of w has failed, or if it was lost and had time to return.
func (s *State) heal(w *world) {
	s.leaveFailedGPU(w)
	if w.rec.Stop != 0 || !stopsOnFailure(w.rec.Spec) {
		return
	}
	if (w.lost > 0) != (w.rec.LostSinceNs != 0) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			if rec.LostSinceNs = 0; w.lost > 0 {
				rec.LostSinceNs = nonZero(s.core.ClockNs)
			}
		})
	}
	at, isLost := s.lostDeadline(w.rec)
	switch {
	case w.failed > 0 || isLost && s.core.ClockNs >= at:
		s.beginEpisode(w, false)
	case isLost:
		s.timer(Timer{AtNs: at, Kind: TimerLost, ID: w.rec.Generation})
	}
}

// lostDeadline returns when the lost ranks of a world count as failed; ok is false if there are
// none, or if only its eviction timeout decides.
//
// A program whose ranks need each other is left alone while it makes steps: then only the way to
// the host is cut.
func (s *State) lostDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	spec := rec.Spec
	if rec.LostSinceNs == 0 || rec.Stop != 0 || spec.GetExec() == nil {
		return 0, false
	}
	w := s.byGeneration[rec.Generation]
	if !s.isRestarted(rec) && w.hostless == 0 {
		return 0, false
	}
	wait := int64(keptWithoutPolicy)
	if s.isRestarted(rec) {
		wait = 0
	}
	if spec.ReplaceAfterNs != nil {
		wait = *spec.ReplaceAfterNs
	}
	if w.hostless == 0 { // a program is silent; its host may be lost as well, and expire soon
		wait = max(wait, rec.Timeouts.LeaseNs)
	}
	if s.areIndependent(rec) {
		return rec.LostSinceNs + wait, true
	}
	return max(rec.LostSinceNs+wait, nextStepNs(rec)), true
}

// nextStepNs returns the time by which a world's program must report another step to count as
// progressing; 0 if it reports no steps.
func nextStepNs(rec *musterv1.WorldRecord) int64 {
	if rec.StepNs == 0 {
		return 0
	}
	return rec.StepNs + max(3*rec.StepTimeNs, 2*rec.Timeouts.ReportIntervalNs)
}

// beginEpisode ends what must end before the next attempt. With allFailed that is every rank that
// still runs.
func (s *State) beginEpisode(w *world, allFailed bool) {
	s.blameGPU(w) // for a stall
	if s.requeueWarned(w) {
		return
	}
	s.blamePeer(w)
	s.excuseDependents(w)
	e := ending{world: w, end: s.judge(w), allFailed: allFailed, notBeforeNs: s.leasesEnd(w)}
	if e.end == nil {
		e.restarting = s.ranksToRenew(w)
	}
	s.beginStop([]ending{e}, false, 0, w.rec.FirstCause.GetText())
}

// leasesEnd returns when the hosts of w are lost if they are silent. An episode does not give up
// their ranks earlier, so that blameHost can correct its cause.
func (s *State) leasesEnd(w *world) (atNs int64) {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); s.hostRecord(h).isAlive() {
			atNs = max(atNs, s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs())
		}
	}
	return atNs
}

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

// A restart after a failure of the program counts toward the limit of its world. It ceases to count
// when the program gets further than before, or when it leaves the window of the policy.

// maxCounted is the number of restarts that a world lists, and so the greatest limit with a window.
const maxCounted = 256

// areIndependent reports whether the steps of one rank of a world say nothing about the others.
func (s *State) areIndependent(rec *musterv1.WorldRecord) bool {
	return s.follows(restartsCountPerRank) && rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED
}

// restartsUsed returns the number of restarts that count now.
func (s *State) restartsUsed(w *world) uint32 {
	n, _ := s.countedRestarts(w)
	return n
}

// countedRestarts returns the number of restarts that count now, and those of them that w lists.
func (s *State) countedRestarts(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	rec, independent := w.rec, s.areIndependent(w.rec)
	further := rec.Step > rec.EarlierStep
	if further && !independent {
		return 0, nil
	}
	n = rec.Restarts - min(rec.Restarts, uint32(len(rec.Counted)))
	if further && len(rec.Counted) < maxCounted {
		n = 0 // those of version 1, whose ranks are unknown
	}
	window := rec.Spec.GetRestart().GetWindowNs()
	listed = slices.DeleteFunc(slices.Clone(rec.Counted), func(r *musterv1.CountedRestart) bool {
		return window > 0 && s.core.ClockNs-r.AtNs >= window || independent && s.stepOf(w, r.Rank) > r.Step
	})
	return n + uint32(len(listed)), listed
}

// stepOf returns the last step that the present run of a rank has reported.
func (s *State) stepOf(w *world, rank uint32) uint64 {
	if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec != nil {
		return rec.extras().progress.GetStep()
	}
	return 0
}

// countRestart is countedRestarts with the episode that ends now. Call it before the ranks start
// again, which forgets their steps.
func (s *State) countRestart(w *world) (n uint32, listed []*musterv1.CountedRestart) {
	n, listed = s.countedRestarts(w)
	cause := w.rec.FirstCause
	counts := cause.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED
	if !counts && !s.follows(freeRestartRecounts) {
		return w.rec.Restarts, nil
	}
	if counts {
		n++
	}
	if counts && (s.areIndependent(w.rec) || w.rec.Spec.GetRestart().GetWindowNs() > 0) {
		now := &musterv1.CountedRestart{AtNs: s.core.ClockNs, Rank: cause.GetRank(), Step: s.stepOf(w, cause.GetRank())}
		for _, r := range listed {
			if r.Rank == now.Rank {
				now.Step = max(now.Step, r.Step)
			}
		}
		listed = append(listed[max(0, len(listed)-maxCounted+1):], now)
	}
	return n, listed
}

// nextAttempt follows when everything has ended that an episode had to end. The ranks get new
// incarnations, and hosts that are lost or closed lose their places. The ranks start after a pause.
func (s *State) nextAttempt(w *world) {
	s.cordonOffender(w)
	all, pause := w.rec.Restarting == musterv1.RestartPolicy_RANKS_ALL, s.nextPause(w)
	cause := w.rec.FirstCause
	var ranks []uint32 // that start again
	for rank, slot := range w.members.from(0) {
		if rec := s.recs.at(slot); all || s.isStopTarget(w, rec) || !rec.isAlive() && !isHealthy(rec) && !s.isOnItsWay(w, rec) {
			ranks = append(ranks, rank)
		}
	}
	restarts, counted := s.countRestart(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Restarts, rec.Counted = restarts, counted
		switch rec.FirstCause.GetFault() {
		case musterv1.Cause_FAULT_UNSPECIFIED:
			rec.PauseNs = pause
		case musterv1.Cause_FAULT_EARLIER:
			rec.Attempt-- // the attempt that follows has not run yet
		}
		rec.Stop, rec.Restarting, rec.LostSinceNs, rec.Stalled = 0, 0, 0, nil
		rec.Attempt++
		rec.AttemptNumber = s.core.Number
		rec.EarlierStep = max(rec.EarlierStep, rec.Step)
		rec.Step, rec.StepNs, rec.StepTimeNs = 0, 0, 0
		rec.PausedUntilNs = s.core.ClockNs + pause
		keepCause(rec, rec.FirstCause)
		rec.FirstCause = nil
	})
	s.renewRanks(w, ranks)
	yields := s.takeNewTurn(w, cause) || all && w.rec.Preemption != nil || cause.GetFault() == musterv1.Cause_FAULT_PREEMPTION
	if yields {
		s.release(w)
		s.setPreemption(w, nil)
	}
	s.leaveClosedHosts(w)
	s.leaveFailingHost(w, cause)
	if w.rec.LeaveByNs != 0 { // not earlier: see endStrays
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LeaveByNs, rec.GiveUpNs = 0, 0 })
	}
	s.armTimeLimit(w)
	s.armTimer(TimerIdle, w.rec)
	s.armTimer(TimerPreemption, w.rec)
	if all || yields && !s.outlivesMaster(w) {
		s.setMaster(w, nil, 0)
	}
	s.emitMembers(w, musterv1.Event_KIND_RESTARTED, musterv1.Role_ROLE_WORKER, ranks, fmt.Sprintf("for attempt %d", w.rec.Attempt))
	s.takeGrowth(w)
	if h := s.drainedHost(w); h != nil { // since the episode began
		s.beginStop([]ending{s.leave(w, h, "")}, false, 0, w.rec.FirstCause.Text)
		return
	}
	if pause > 0 {
		s.beginPause(w)
		return
	}
	s.beginAttempt(w)
}

// beginPause lets w wait until the end of the pause that its record has.
func (s *State) beginPause(w *world) {
	pause := time.Duration(w.rec.PausedUntilNs - s.core.ClockNs)
	s.setCondition(w, musterv1.Status_STATUS_RESTARTING, fmt.Sprintf("attempt %d begins after a pause of %v", w.rec.Attempt, pause))
	s.timer(Timer{AtNs: w.rec.PausedUntilNs, Kind: TimerPause, ID: w.rec.Generation})
	s.wait(w)
	s.restThrough(w, int64(pause))
}

// isOnItsWay reports whether a host that stays is starting a rank. The program may run already, so
// the failure of another rank is no reason to start it again.
func (s *State) isOnItsWay(w *world, rec *record) bool {
	if !s.follows(restartSparesStartingRanks) || hasBegun(rec) || rec.order == 0 {
		return false
	}
	p, ok := w.places.Get(placeOf(w.rec, rec.rank))
	return ok && s.hostAt(p.Host).size.Slots > 0 && s.stillFits(w, p)
}

// nextPause returns the pause before the next attempt, in nanoseconds. If the program has not
// failed, that is the rest of a pause that has begun already.
func (s *State) nextPause(w *world) int64 {
	policy, cause := w.rec.Spec.GetRestart(), w.rec.FirstCause
	switch {
	case cause.GetFault() == musterv1.Cause_FAULT_REQUEST || policy == nil:
		return 0
	case cause.GetFault() == musterv1.Cause_FAULT_PEER: // it may fail again at once, while a host is silent
		return min(policy.PauseNs, second)
	case cause.GetFault() != musterv1.Cause_FAULT_UNSPECIFIED:
		return max(w.rec.PausedUntilNs-s.core.ClockNs, 0)
	}
	before, lived := w.rec.PauseNs, cause.GetAtNs()-w.rec.AttemptSinceNs
	if policy.FirstAtOnce && s.follows(firstRestartMaySkipPause) && (w.rec.Restarts == 0 || lived >= pausesLived*max(before, policy.PauseNs)) {
		return 0
	}
	if w.rec.Restarts == 0 || lived >= pausesLived*before {
		return policy.PauseNs
	}
	return max(policy.PauseNs, min(2*before, policy.MaxPauseNs))
}

// renewRanks gives new incarnations to ranks that hosts run or will run. Processes that joined by
// themselves and have ended are forgotten, since a host can start their ranks.
func (s *State) renewRanks(w *world, ranks []uint32) {
	for _, rank := range ranks {
		if slot, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() {
			s.restartRank(w, rank)
		} else if !rec.isAlive() {
			s.dropMember(w, slot)
			s.dateRemoval(w)
		}
	}
	for _, p := range w.places.Values() {
		s.assignRanks(w, p.Place)
	}
}

// drainedHost returns a draining host that still runs ranks of w; nil if there is none.
func (s *State) drainedHost(w *world) *host {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.isDraining() {
			return h
		}
	}
	return nil
}

// leaveClosedHosts gives up the hosts of w that are lost, closed or no longer fit, unless a program
// still runs there.
func (s *State) leaveClosedHosts(w *world) {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); (h.size.Slots == 0 || !s.stillFits(w, p)) && !s.isAnyAlive(w, p) {
			s.vacate(w, p)
		}
	}
}

// beginAttempt lets the ranks of w start.
func (s *State) beginAttempt(w *world) {
	s.awaitRoles(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PausedUntilNs, rec.AttemptSinceNs = 0, s.core.ClockNs })
	s.setCondition(w, musterv1.Status_STATUS_STARTING, fmt.Sprintf("attempt %d is starting", w.rec.Attempt))
	s.timer(Timer{AtNs: s.core.ClockNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
	s.armTimer(TimerFinish, w.rec)
	s.wait(w)
	s.touch(w)
	s.scheduleSpawns(w)
}

// isOfEpisode reports whether a rank that fails now belongs to the episode before: it was started
// earlier, and the world was not Live since.
func (w *world) isOfEpisode(rec *record) bool {
	return rec.spawnedBy() != 0 && rec.spawnedBy() < w.rec.AttemptNumber && !w.rec.Condition.WasLive
}

// limitFinish notes since when a rank of w has completed, if that limits the time of the others.
func (s *State) limitFinish(w *world) {
	if w.rec.Spec.GetFinishWithinNs() == 0 || (w.completed > 0) == (w.rec.CompletedSinceNs != 0) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.CompletedSinceNs = 0; w.completed > 0 {
			rec.CompletedSinceNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimer(TimerFinish, w.rec)
}

// finishDeadline returns when the last ranks of a world must have completed.
func (s *State) finishDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	at := max(rec.CompletedSinceNs, rec.AttemptSinceNs) + rec.Spec.GetFinishWithinNs()
	return s.withGrace(at), rec.CompletedSinceNs != 0 && rec.Stop == 0 && rec.PausedUntilNs == 0
}

// finishLate begins an episode because some ranks of w have not completed in time.
func (s *State) finishLate(w *world) {
	var late []uint32
	for rank, slot := range w.members.from(0) {
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			late = append(late, rank)
		}
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED,
		fmt.Sprintf("%s had not completed %v after the first rank", printRanks(late), nanoseconds(w.rec.Spec.FinishWithinNs))))
	s.beginEpisode(w, true)
}
