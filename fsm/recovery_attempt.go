package fsm

import (
	"fmt"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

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
