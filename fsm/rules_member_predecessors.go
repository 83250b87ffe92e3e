package fsm

import (
	"hash/fnv"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A predecessor is a run that the state has given up without hearing of its end. A world lists
// them by host, each with the time by which the keepers have paused them (rules_member_pause.go).
// While it has any, none of its ranks gets an order to start. Its job could replace the whole
// world, so such a world does not end either. That one wait covers every cause of a successor.
//
//	a run becomes a predecessor when                                  see
//	its world stops while its host is lost, in either order           giveUpUnheardRuns
//	a stop no longer waits for it                                     expectLateReport
//	a stop or a move comes while it ends for a restart in place       giveUpReplacedRun
//	its rank is restarted or moved while its host is lost             restartRank, unassignRank
//	another agent takes the name of its host, or the host is revoked  giveUpRunsOn
//	a restore may have made the state forget it                       awaitForgottenRuns
//
// The wait ends when that time has passed. It ends earlier if the agent lists none of those runs in
// a hello, which it sends after it has killed them, or if an operator says that the machine is off.
//
// For example, a batch job is requeued 20 s after its host was cut off. It gets another host at
// once, and starts there at 312 s. If the first host returns at 60 s, it starts then.
//
// Scripts in testdata: pause_successors.txt and pause_outages.txt.

// maxPredecessors bounds the list of a world. Further hosts share an entry without a host.
const maxPredecessors = 32

// How runs become predecessors.

// giveUpRun makes the run of a rank a predecessor, if it may have a process. A living host gets the
// verdict at once, since no renewal may reach that run from now on.
func (s *State) giveUpRun(w *world, rec *record) {
	h := s.hostOf(w, rec.rank)
	if !s.mayExecute(w, h, rec) {
		return
	}
	agent := s.hostRecord(h)
	var waitNs int64
	// An unconfirmed run has no wait, but the run that it was to replace on this host has one.
	if rec.order <= agent.highestOrder() || rec.isRunning() || replacesInPlace(w, rec) {
		waitNs = s.waitForHost(w.rec)
	}
	p := s.predecessorOn(h, waitNs)
	p.Host = new(h.rec.Number)
	s.addPredecessor(w, p)
	if agent.isAlive() && s.mayBeSucceeded(w) {
		s.sendVacatedRanks(w, rec.rank, rec.rank+1, h, 0).Replaced = true
	}
}

// predecessorOn returns the entry for runs with some wait on h, but without the number of h.
func (s *State) predecessorOn(h *host, waitNs int64) *musterv1.Predecessor {
	agent, endNs := s.hostRecord(h), s.pauseLeaseEnd(h)+waitNs
	return &musterv1.Predecessor{
		Agent:      agentHash(agent),
		PausedByNs: endNs + pauseMargin(endNs-s.lastReport.at(h.slot)),
		LeaseNs:    agent.timeouts.GetLeaseNs(),
	}
}

// mayExecute reports whether a process with a pause may exist for a rank on h, which may be nil.
func (s *State) mayExecute(w *world, h *host, rec *record) bool {
	if h == nil || !rec.isHosted() {
		return false
	}
	if replacesInPlace(w, rec) {
		return h.pausesRun(rec.incarnation)
	}
	hasExit := rec.extras().exit != nil
	return h.pausesRun(rec.order) && rec.imageWait() == notWaiting && !hasExit
}

// replacesInPlace reports whether a rank waits for its host to end its earlier run.
func replacesInPlace(w *world, rec *record) bool {
	return !hasBegun(rec) && rec.incarnation <= w.rec.RestartedInPlace
}

// isUnheard reports whether the host of a rank is lost, or has not reported the rank since it was.
func (s *State) isUnheard(w *world, rec *record) bool {
	return isLostWithHost(rec) || !s.hostRecord(s.hostOf(w, rec.rank)).isAlive()
}

// giveUpIfUnheard is giveUpRun for a run that is about to lose its rank. A host that hears of that
// ends the run by itself, before it starts the next one.
func (s *State) giveUpIfUnheard(w *world, rec *record) {
	if w.rec.WaitsForHosts && s.isUnheard(w, rec) {
		s.giveUpRun(w, rec)
	}
}

// giveUpUnheardRuns is called when a stop of w begins.
func (s *State) giveUpUnheardRuns(w *world) {
	if !w.rec.WaitsForHosts {
		return
	}
	for _, slot := range w.members.from(0) {
		s.giveUpIfUnheard(w, s.recs.at(slot))
	}
}

// giveUpReplacedRun is called when a stop reaches a rank, or the rank is taken from its host. Both
// only concern the present run. The run that it was to replace may still be in its grace.
func (s *State) giveUpReplacedRun(w *world, rec *record) {
	if replacesInPlace(w, rec) && s.mayBeSucceeded(w) {
		s.giveUpRun(w, rec)
	}
}

// giveUpReplacedRunsOf is called before w loses a place. If w ends, its stop has done that already.
func (s *State) giveUpReplacedRunsOf(w *world, p *musterv1.PlaceRecord) {
	if w.rec.RestartedInPlace == 0 || w.rec.End != nil || w.knownEnd != nil {
		return
	}
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() {
			s.giveUpReplacedRun(w, rec)
		}
	}
}

// giveUpRunsOn gives up all runs on h, whose agent is about to lose it.
func (s *State) giveUpRunsOn(h *host) {
	for seat, w := range s.ranksOn(h) {
		_, rec := s.lookup(seat)
		s.giveUpRun(w, rec)
	}
}

// agentHash identifies the agent of a host. Its key is a secret.
func agentHash(agent *record) uint64 {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(agent.key())) // never fails
	return hash.Sum64()
}

// hostOfPredecessor returns the host of an entry; nil if it is unknown or was removed.
func (s *State) hostOfPredecessor(p *musterv1.Predecessor) *host {
	if p.Host == nil {
		return nil
	}
	return s.hostAt(*p.Host)
}

// forgetHostOfPredecessors precedes the removal of h, since another host may get its number.
func (s *State) forgetHostOfPredecessors(h *host) {
	for _, generation := range s.preceded.Keys() {
		w := s.byGeneration[generation]
		for i, p := range w.rec.Predecessors {
			if s.hostOfPredecessor(p) == h {
				s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Predecessors[i].Host = nil })
			}
		}
	}
}

// addPredecessor merges an entry into the list of w, unless its time has passed.
func (s *State) addPredecessor(w *world, next *musterv1.Predecessor) {
	if s.isPausedByNow(next) {
		return
	}
	list := w.rec.Predecessors
	isSame := func(p *musterv1.Predecessor) bool { return p.Agent == next.Agent && p.Restore == next.Restore }
	if len(list) >= maxPredecessors-1 && !slices.ContainsFunc(list, isSame) {
		next.Host, next.Agent = nil, 0
	}
	i := slices.IndexFunc(list, isSame)
	if i >= 0 && list[i].PausedByNs >= next.PausedByNs && list[i].LeaseNs >= next.LeaseNs {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if i < 0 {
			rec.Predecessors = append(rec.Predecessors, next)
			return
		}
		merged := rec.Predecessors[i]
		merged.PausedByNs, merged.LeaseNs = max(merged.PausedByNs, next.PausedByNs), max(merged.LeaseNs, next.LeaseNs)
	})
	s.armTimer(TimerPredecessors, w.rec)
}

// The wait for predecessors.

// mayBeSucceeded reports whether a rank of w may run again once it has lost its present run.
func (s *State) mayBeSucceeded(w *world) bool {
	mayBeExcused := w.rec.Spec.GetRestart() != nil && w.isFailing() && !w.rec.EndAsked
	return w.rec.End == nil || mayBeExcused || s.jobMayReplace(w)
}

// jobMayReplace reports whether the job of w may create another world in its place.
func (s *State) jobMayReplace(w *world) bool {
	r := s.roleInWorldLikeJob(w.rec)
	return r != nil && s.mayStartAgain(w.rec) && (!r.job.isEnding() || r.job.rec.Episode != nil)
}

// endAwaitsPredecessors reports whether w, whose stop is over, must not end yet.
func (s *State) endAwaitsPredecessors(w *world) bool {
	return len(w.rec.Predecessors) > 0 && s.jobMayReplace(w)
}

// reconsiderEnd follows a change after which the end of w may no longer await its predecessors.
func (s *State) reconsiderEnd(w *world) {
	if len(w.rec.Predecessors) > 0 {
		s.touch(w)
	}
}

// isGivenUp reports whether the present run of a rank is a predecessor, or was one until its pause.
func (s *State) isGivenUp(w *world, rec *record) bool {
	if w.rec.Stop == 0 || !s.hostOf(w, rec.rank).pausesRun(rec.order) || !s.mayBeSucceeded(w) {
		return false
	}
	op, _ := s.unreportedTarget(w.rec, rec.seat(), rec.order)
	return op != nil || isLostWithHost(rec)
}

// mayHaveSuccessor reports whether a run that has lost its rank must be killed without a signal. It
// need not if its successor awaits it on the same host, which byItsHost says, or if it has none.
func (s *State) mayHaveSuccessor(m id.Seat, order uint64, byItsHost bool) bool {
	if !s.follows(runsArePaused) {
		return false
	}
	ended, w := s.endedAt(m.World, order), s.worlds[m.World]
	if ended == nil {
		isOfThisWorld := w != nil && w.rec.Created < order
		return isOfThisWorld && (!byItsHost || len(w.rec.Predecessors) > 0) && s.mayBeSucceeded(w)
	}
	latest := s.latestEnded(m.World)
	if w != nil {
		latest = w.rec
	}
	jobHasReplaced := latest != ended && ended.Replica != nil && latest.Replica.GetGeneration() == ended.Replica.Generation
	return jobHasReplaced || order < ended.AttemptNumber
}

// How the wait ends.

// pausedBy returns when the runs of an entry are paused, whatever outage their host has seen.
func (s *State) pausedBy(p *musterv1.Predecessor) int64 {
	return max(p.PausedByNs, s.core.GraceBeganNs+p.LeaseNs+pauseMargin(p.LeaseNs))
}

// predecessorsDeadline returns when the first entry of a world has had its time.
func (s *State) predecessorsDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	atNs = unbounded
	for _, p := range rec.Predecessors {
		atNs = min(atNs, s.pausedBy(p))
	}
	return atNs, len(rec.Predecessors) > 0
}

// dropPausedPredecessors drops the entries of w that have had their time.
func (s *State) dropPausedPredecessors(w *world) {
	s.awaitLostHosts(w)
	s.dropPredecessors(w, s.isPausedByNow)
	s.armTimer(TimerPredecessors, w.rec)
}

func (s *State) isPausedByNow(p *musterv1.Predecessor) bool { return s.pausedBy(p) < s.core.ClockNs }

// dropPredecessors drops some entries of w, and lets w go on if none is left.
func (s *State) dropPredecessors(w *world, isOver func(*musterv1.Predecessor) bool) {
	if !slices.ContainsFunc(w.rec.Predecessors, isOver) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Predecessors = slices.DeleteFunc(rec.Predecessors, isOver) })
	s.touch(w)
	if len(w.rec.Predecessors) == 0 {
		s.renewTimeouts(w)
		s.scheduleSpawns(w)
	}
}

// renewTimeouts starts the start and eviction timeouts of w anew, after its wait for predecessors.
func (s *State) renewTimeouts(w *world) {
	if status := w.rec.Condition.Status; status == musterv1.Status_STATUS_STARTING || status == musterv1.Status_STATUS_UNHEALTHY {
		s.updateWorld(w, s.renewCondition)
	}
	s.armTimer(TimerStart, w.rec)
	s.armTimer(TimerEviction, w.rec)
}

// dropEndedPredecessors applies a hello of h that lists all its runs. It ends the wait of each
// world of which the host has no stale run left. A survivor has had SIGKILL, and so counts as
// ended.
func (s *State) dropEndedPredecessors(h *host, member *musterv1.HelloMember, runs []*musterv1.HeldRank) {
	if s.preceded.Len() == 0 || len(runs) < len(member.Held) {
		return
	}
	hasStaleRuns := map[string]bool{}
	for _, run := range runs {
		m := id.SeatOf(run.Proc)
		survives := slices.ContainsFunc(member.Survivors, func(v *musterv1.Survivor) bool { return v.World == m.World && v.Rank == m.Rank })
		if run.Exit == nil && !survives && !s.holdsRank(m, run.Order) {
			hasStaleRuns[m.World] = true
		}
	}
	s.endWaitsFor(s.hostRecord(h), func(w *world) bool { return !hasStaleRuns[w.rec.World] })
}

// holdsRank reports whether a run is the present one of its rank, and was not given up.
func (s *State) holdsRank(m id.Seat, order uint64) bool {
	_, rec := s.lookup(m)
	return s.HeldVerdict(m.Ref(0), order) == nil && !s.isGivenUp(s.worlds[m.World], rec)
}

func everyWorld(*world) bool { return true }

// endWaitsFor drops the entries for the agent of a host from the selected worlds.
func (s *State) endWaitsFor(host *record, selects func(*world) bool) {
	if s.preceded.Len() == 0 {
		return
	}
	agent := agentHash(host)
	allAreHeard := len(s.lostPausingHosts()) == 0
	for _, generation := range s.preceded.Keys() {
		if w := s.byGeneration[generation]; selects(w) {
			s.dropPredecessors(w, func(p *musterv1.Predecessor) bool {
				return p.Agent == agent || (allAreHeard && p.Restore == musterv1.Predecessor_RESTORE_AWAITS_LOST_HOSTS)
			})
		}
	}
}

func (s *State) declaresOff(q *musterv1.ScheduleHostRequest) bool {
	return q.GetIsOff() && s.follows(runsArePaused)
}

// checkOff refuses the word that machines are off, unless it comes with a cordon of silent hosts.
// For a living host, it can only be about an earlier machine of that name.
func (s *State) checkOff(hosts []*host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	if q.State != musterv1.Scheduling_STATE_CORDONED || len(q.Gpus) > 0 || q.ByNs != 0 {
		return refuseField(musterv1.Reason_REASON_INVALID, "is_off", "only a cordon of whole hosts can say that they are off")
	}
	for _, h := range hosts {
		if s.hostRecord(h).isAlive() && !s.awaitsEarlierAgents(h) {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "is_off",
				"host %s has reported within its lease: if its machine is off, try again in %v",
				h.name, nanoseconds(s.leaseLeft(h)+second).Round(time.Second))
		}
	}
	return nil
}

// awaitsEarlierAgents reports whether any world waits for an agent that had the name of h before.
func (s *State) awaitsEarlierAgents(h *host) bool {
	return slices.ContainsFunc(s.preceded.Keys(), func(generation uint64) bool {
		return slices.ContainsFunc(s.byGeneration[generation].rec.Predecessors, s.isOfEarlierAgent(h))
	})
}

func (s *State) isOfEarlierAgent(h *host) func(*musterv1.Predecessor) bool {
	present := agentHash(s.hostRecord(h))
	return func(p *musterv1.Predecessor) bool { return s.hostOfPredecessor(p) == h && p.Agent != present }
}

// declareOff applies the word of an operator that the machine of a lost host is off. That is as
// good as a leave: its runs have ended, and so have those of earlier agents under its name.
func (s *State) declareOff(h *host) {
	if isLost(s.hostRecord(h)) {
		s.retireHost(h, "is off")
	}
	if !s.hostRecord(h).isAlive() {
		s.endWaitsFor(s.hostRecord(h), everyWorld)
	}
	for _, generation := range s.preceded.Keys() {
		s.dropPredecessors(s.byGeneration[generation], s.isOfEarlierAgent(h))
	}
}
