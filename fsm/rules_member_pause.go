package fsm

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// One writer for each rank. The cluster cannot tell a dead host from one that is cut off. So the
// keeper of a run pauses it at a deadline, and the state starts a successor only after that moment
// (rules_member_predecessors.go). This file says which runs pause, and when.
//
// Each run has a wait, which counts from the end of its host's lease:
//
//	the run                                            its wait        at its end, the keeper
//	the cluster has not committed its confirmation     0               pauses it
//	its world mayStartAgain                            waitForHost     pauses it
//	any other run                                      waitForHost     does nothing
//	its host does not pause runs (pausesRun)           none            does nothing
//
// The safety argument:
//
//  1. A host counts its lease from when it sent a report, and only once the report is acknowledged.
//     The state counts from the entry with that report, which is later. Cluster time never runs
//     faster than real time. So the keeper's deadline precedes the state's, and pauseMargin covers
//     drift and the delivery of the signal.
//  2. A host learns of each run that has lost its rank before it gets a further acknowledgement,
//     and kills that run first (Verdict.replaced). So no renewal reaches such a run, and a paused
//     run goes on only if it still holds its rank.
//  3. A host may postpone a pause to one lease after a moment at which the cluster had no working
//     leader. Each later leader begins a grace, and starts no successor within a lease of that.
//     Such evidence never ends a pause, since a successor may have started before.
//  4. A leader that leaves no majority adds StopExtension to the lease of each host. That holds
//     until the host reports that it has given the extension up.
//
// For example, the lease is 10 s, and a job has --restart all. Its host sends a report at 100.0 s,
// which the entry of 100.1 s has, and is then cut off. The keeper pauses the run at 110.0 s. The
// host is lost at 110.1 s, and the successor is ordered at 111.6 s.
//
// Scripts in testdata: pause_waits.txt, pause_successors.txt and pause_outages.txt.

// featurePause means that the keepers of an agent follow SpawnOrder.Pause.
const featurePause = "pause"

// StopExtension is what a stopping leader adds to the leases of hosts, as far as pauses go.
const StopExtension = 15 * time.Minute

// patientWaitNs is how long a world waits for a lost host, unless it has a reason to move sooner.
const patientWaitNs = 300 * second

const (
	// signalMarginNs is the time that a keeper has to wake up and to pause all processes.
	signalMarginNs = 3 * second / 2
	// Two clocks differ by less than this part of a span. NTP slews each by at most 1/2,000.
	driftShare = 500
)

// pauseMargin returns by how much the state outwaits a keeper that measures a span.
func pauseMargin(spanNs int64) int64 { return signalMarginNs + spanNs/driftShare }

// waitForHost returns how long a world keeps the ranks of a lost host for certain.
func (s *State) waitForHost(rec *musterv1.WorldRecord) int64 {
	switch {
	case rec.Spec.ReplaceAfterNs != nil:
		return *rec.Spec.ReplaceAfterNs
	case s.asksForRestarts(rec):
		return 0
	}
	return patientWaitNs
}

// placeKeptNs returns how long a world may keep the ranks of a lost host at most.
func placeKeptNs(spec *musterv1.WorldSpec) int64 {
	if spec.ReplaceAfterNs != nil {
		return *spec.ReplaceAfterNs
	}
	return patientWaitNs
}

// asksForRestarts reports whether a world expects to be interrupted. A policy that only serves
// WorldSpec.requeue does not count: every batch job has one, and most of them would begin anew.
func (s *State) asksForRestarts(rec *musterv1.WorldRecord) bool {
	policy := rec.Spec.GetRestart()
	onlyRequeues := rec.Spec.GetRequeue() && policy.GetMaxRestarts() == 0
	if policy != nil && !onlyRequeues {
		return true
	}
	r := s.roleInWorldLikeJob(rec)
	return r != nil && r.restartsJob()
}

// mayStartAgain reports whether any rule can run a rank of a world again that has run before.
func (s *State) mayStartAgain(rec *musterv1.WorldRecord) bool {
	spec := rec.Spec
	if spec.GetRestart() != nil || spec.GetPreemptible() || spec.GetRequeueAtLimit() > 0 || spec.GetElastic() != nil {
		return true
	}
	r := s.roleInWorldLikeJob(rec)
	return r != nil && r.job.asksForRestarts()
}

// pausesRun reports whether the run of a spawn order on h has a pause. h may be nil.
func (h *host) pausesRun(order uint64) bool {
	return h != nil && h.rec.PausesSince != 0 && order > h.rec.PausesSince
}

// reviewPausing follows the features of h. Runs that were ordered before an agent declared
// featurePause may have keepers without it.
func (s *State) reviewPausing(h *host) {
	pauses := s.follows(runsArePaused) && !h.lacks(featurePause)
	if pauses == (h.rec.PausesSince != 0) {
		return
	}
	if !pauses {
		s.endRunsWithoutRenewal(h)
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.PausesSince = 0
		if pauses {
			rec.PausesSince = s.core.Number
		}
	})
}

// endRunsWithoutRenewal ends the runs that an agent without featurePause would leave paused for
// good, as after a downgrade.
func (s *State) endRunsWithoutRenewal(h *host) {
	for seat, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(seat); rec.isRunning() && h.pausesRun(rec.order) && s.mayStartAgain(w.rec) {
			s.giveUpRun(w, rec)
			s.rankVanished(w, slot, rec, "the new agent of its host cannot renew its lease")
		}
	}
}

// pauseLeaseEnd returns the latest time from which the keepers of h count their waits.
func (s *State) pauseLeaseEnd(h *host) int64 {
	endNs := max(s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs(), h.rec.FormerLeaseEndNs)
	if h.rec.Extension != 0 {
		endNs += int64(StopExtension)
	}
	return endNs
}

// keepLongerLease notes in the next record of h that its present lease outlasts that of a join.
// The agent may never get the answer to that join.
func (s *State) keepLongerLease(h *host, next *musterv1.HostRecord) {
	endNs := max(s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs(), h.rec.FormerLeaseEndNs)
	next.FormerLeaseEndNs = 0
	if h.rec.PausesSince != 0 && endNs > s.core.ClockNs+s.core.Settings.Timeouts.GetLeaseNs() {
		next.FormerLeaseEndNs = endNs
	}
}

// Extensions.

// extendLeases gives StopExtension to each living host whose runs may pause.
func (s *State) extendLeases() {
	if !s.follows(runsArePaused) {
		return
	}
	number := s.draw()
	for _, h := range sorted(s.pool.hosts) {
		if h.rec.PausesSince != 0 && len(h.places) > 0 && s.hostRecord(h).isAlive() {
			s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Extension = number })
		}
	}
}

// endExtension applies the word of a host that it has given its extension up.
func (s *State) endExtension(h *host, hello *musterv1.HelloMember) {
	if h.rec.Extension != 0 && h.rec.Extension == hello.EndedExtension {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Extension = 0 })
	}
}

// The wait for lost hosts.

// keepsPlaceWithoutRoom reports whether w, which has just lost ranks, only moves once there is room
// for that. Until then a restart gains nothing, and the return of the host would save the attempt.
func (s *State) keepsPlaceWithoutRoom(w *world) bool {
	spec := w.rec.Spec
	movesAtOnce := spec.GetRestart() != nil && spec.ReplaceAfterNs == nil && s.asksForRestarts(w.rec)
	mayShrink := spec.GetElastic() != nil && w.alive.all >= spec.Elastic.MinProcs
	return movesAtOnce && !mayShrink && s.lostRunsPause(w)
}

// lostRunsPause reports whether w has lost a rank with its host that is paused after its wait.
func (s *State) lostRunsPause(w *world) bool {
	h, rec := s.firstLostWithHost(w)
	return rec != nil && h.pausesRun(rec.order) && s.mayStartAgain(w.rec)
}

// lostSince returns when the wait of a world for its lost ranks began. If a host is lost during
// the wait for another one, its own wait is not shorter for that.
func (s *State) lostSince(rec *musterv1.WorldRecord) int64 {
	h, _ := s.firstLostWithHost(s.byGeneration[rec.Generation])
	if h == nil || !isLost(s.hostRecord(h)) || (s.waitForHost(rec) == 0 && !rec.AwaitsRoom) {
		return rec.LostSinceNs
	}
	return max(rec.LostSinceNs, s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs())
}

// firstLostWithHost returns the lowest rank of w that is lost with its host, and that host. Both
// are nil if there is none, or if w follows earlier rules.
func (s *State) firstLostWithHost(w *world) (*host, *record) {
	if w.hostless == 0 || !w.rec.WaitsForHosts {
		return nil, nil
	}
	for _, slot := range w.unhealthyMembers() {
		if rec := s.recs.at(slot); isLostWithHost(rec) {
			return s.hostOf(w, rec.rank), rec
		}
	}
	return nil, nil
}

// isLostWithHost reports whether a rank is lost because its host was.
func isLostWithHost(rec *record) bool { return rec.isHosted() && isLost(rec) && !rec.programJoined }

// endWaitForRoom applies the scheduler's finding that w would get other hosts.
func (s *State) endWaitForRoom(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AwaitsRoom = false })
	s.armTimer(TimerEviction, w.rec)
	s.touch(w) // beginEpisodeIfDue acts when the world is settled
}

// The end of a pause.

// pauseExcuseNs is how long after its end a pause explains a failure. The timeouts of a program
// fire as soon as it runs again.
const pauseExcuseNs = 30 * second

// noteResumed stores that a rank of w goes on after a pause.
func (s *State) noteResumed(w *world, pausedNs int64) {
	if pausedNs <= 0 || !s.follows(runsArePaused) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.ResumedNs, rec.PausedNs = nonZero(s.core.ClockNs), min(pausedNs, maxClock)
	})
}

// followsPause reports whether a failure in w may be the result of a pause in this attempt.
func (s *State) followsPause(w *world) bool {
	resumedNs := w.rec.ResumedNs
	return resumedNs != 0 && resumedNs > w.rec.AttemptSinceNs && s.core.ClockNs-resumedNs <= pauseExcuseNs
}
