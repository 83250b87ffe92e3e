package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A rank that waits has not started.
//
// A rank waits in the phases heldBack and unanswered (rules_world_phases.go).
//
// A place leaves a host of the pool if none of its ranks may run, and the host is closed or
// withholds one of its GPUs. That is checked when the host changes, and again before the release of
// runs with an image. The world keeps its attempt and its turn, and needs no restart policy. Only
// an elastic world may begin another attempt, for free, so that it can shrink (settleSize).
//
// A drain leaves unanswered ranks alone if it would end their world for good. They move when their
// host is lost, and the drain stops them if it answers.
//
// Other ranks may run meanwhile, and miss their peer. Their failure costs no restart if the peer
// waits for a host, or for one that is silent. While the world is Pending, they neither hang nor
// finish late, and a batch job does not use its time limit.
//
// For example, rank 0 starts at 0 s, and the host of rank 1 is dead. With --restart rank, rank 0
// crashes at 1 s, which counts, since no host seems silent yet. Its crashes at 3 s and 5 s are
// free. At 10 s the host is lost: rank 1 moves, and the first restart is refunded.
//
// TestJobs_PayNothingWhileTheyWait shows each kind of job under each kind of trouble. Scripts in
// testdata: wait_moves.txt, wait_silent_host.txt and wait_patience.txt.

// anyRankOfPlace reports whether a rank in a place of w has some property.
func (s *State) anyRankOfPlace(w *world, place uint32, has func(*record) bool) bool {
	from, to := RanksOf(w.rec, place)
	for rank := from; rank < to; rank++ {
		if slot, ok := w.members.at(rank); ok && has(s.recs.at(slot)) {
			return true
		}
	}
	return false
}

func isHeldBack(r *record) bool { return r.phase() == heldBack }

func isUnanswered(r *record) bool { return r.phase() == unanswered }

// mayRunPlace reports whether the host of a place runs any of its ranks, or may start one.
func (s *State) mayRunPlace(w *world, p *musterv1.PlaceRecord) bool {
	if !s.follows(waitingRanksMove) {
		return s.anyRankOfPlace(w, p.Place, (*record).mayRun)
	}
	return s.anyRankOfPlace(w, p.Place, func(r *record) bool { return r.mayRun() && !isHeldBack(r) })
}

// isPlaceHeldBack reports whether all ranks of a place that have not ended are held back.
func (s *State) isPlaceHeldBack(w *world, p *musterv1.PlaceRecord) bool {
	return s.follows(waitingRanksMove) && s.anyRankOfPlace(w, p.Place, isHeldBack) && !s.mayRunPlace(w, p)
}

// hasOnlyWaited reports whether no program has run in a place since some time.
func (s *State) hasOnlyWaited(w *world, p *musterv1.PlaceRecord, sinceNs int64) bool {
	hasJustRestarted := w.rec.Attempt > 1 && (w.rec.PausedUntilNs != 0 || w.rec.AttemptSinceNs >= sinceNs)
	return s.isPlaceHeldBack(w, p) && w.rec.FirstCause == nil && !hasJustRestarted
}

// Places that leave their hosts.

// reviewWaitsOn makes settleWaits check the worlds on h, which has changed.
func (s *State) reviewWaitsOn(h *host) {
	if !s.follows(waitingRanksMove) {
		return
	}
	for _, p := range h.places {
		if w := s.worlds[p.World]; !h.mayStart(p) {
			w.hostHasChanged = true
			s.touch(w)
		}
	}
}

// settleWaits keeps the ranks of w that are held back from starting where they must not.
func (s *State) settleWaits(w *world) {
	mayBeReleased := w.image.fetched > 0 && w.image.fetching == 0
	isDue := w.hostHasChanged || mayBeReleased
	if !s.follows(waitingRanksMove) || w.rec.Stop != 0 || !isDue {
		return
	}
	for _, p := range w.places.Values() {
		h := s.hostAt(p.Host)
		switch {
		case s.mustLeaveHost(w, p):
			s.moveHeldBackPlace(w, p)
		case s.scriptAwaitsNodes(w) && !h.mayStart(p):
			s.stopWaitingNodes(w, h)
			return
		case h.withholds(p) && !h.isReserved() && s.isRestarted(w.rec):
			s.failHeldBackRanks(w, p)
		}
	}
	s.resumeDrain(w)
}

// mayStart reports whether ranks may start in a place of h. A reserved host has no substitute.
func (h *host) mayStart(p *musterv1.PlaceRecord) bool {
	isOpen := h.closed == noObstacle || (p.IsBackfill && h.isInService())
	return h.isReserved() || (isOpen && !h.withholds(p))
}

// mustLeaveHost reports whether a place is held back, and its host must not start it.
func (s *State) mustLeaveHost(w *world, p *musterv1.PlaceRecord) bool {
	if s.hostAt(p.Host).mayStart(p) || w.rec.Stop != 0 || !s.isPlaceHeldBack(w, p) {
		return false
	}
	// All ranks start again if rank 0 moves. That takes an episode if some of them run.
	mayRun := func(other *musterv1.PlaceRecord) bool { return s.mayRunPlace(w, other) }
	return p.Place != 0 || !slices.ContainsFunc(w.places.Values(), mayRun)
}

// moveHeldBackPlace lets a place wait for another host. The other hosts end their pulls, as they do
// for any world that lacks a host.
func (s *State) moveHeldBackPlace(w *world, p *musterv1.PlaceRecord) {
	s.withdrawWaitingRuns(w, 0, Size(w.rec.Spec))
	s.sendVacated(w, p, s.hostAt(p.Host), 0) // a replaced run may await the order for its successor
	s.vacatePlace(w, p)
	s.updateWaiting(w)
}

// keepWaitsFromNewAgent takes back the places that a closed host has not begun. Its new agent has
// had none of their orders.
func (s *State) keepWaitsFromNewAgent(h *host) {
	for _, p := range slices.Clone(h.places) {
		if s.follows(waitingRanksMove) && !h.mayStart(p) {
			s.takeBackPlace(s.worlds[p.World], p)
		}
	}
}

// failHeldBackRanks ends the runs of a place that await their image, through a fault of the host.
// It is for a place that has lost a GPU, and cannot simply move. The episode then moves it.
func (s *State) failHeldBackRanks(w *world, p *musterv1.PlaceRecord) {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if slot, ok := w.members.at(rank); ok && s.recs.at(slot).imageWait() != notWaiting {
			s.sendVacatedRanks(w, rank, rank+1, s.hostAt(p.Host), 0)
			s.rankVanished(w, slot, s.recs.at(slot), "a GPU went out before it started")
		}
	}
}

// stopWaitingNodes lets a batch job leave h before its script has begun. That needs no policy.
func (s *State) stopWaitingNodes(w *world, h *host) {
	why := fmt.Sprintf("host %s or its GPUs went out of service before the script began", h.name)
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_HOST, why))
	s.stopRanks([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, why)
}

// Drains.

// moveHeldBackPlaces takes from a draining host the places that need no stop.
func (s *State) moveHeldBackPlaces(h *host) {
	for _, p := range slices.Clone(h.places) {
		if w := s.worlds[p.World]; s.mustLeaveHost(w, p) {
			s.moveHeldBackPlace(w, p)
		}
	}
}

// drainAwaitsAnswer reports whether the drain of h spares w until h answers or is lost.
func (s *State) drainAwaitsAnswer(w *world, h *host) bool {
	if !s.follows(waitingRanksMove) || s.isRestarted(w.rec) || h.isReserved() || !s.hostRecord(h).isAlive() {
		return false
	}
	// An agent that has joined since an order is about to get it, which only a stop prevents.
	isAnswered := func(r *record) bool {
		return !r.waits() || (isUnanswered(r) && r.order < s.hostRecord(h).incarnation)
	}
	return !slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool {
		return p.World == w.rec.World && s.anyRankOfPlace(w, p.Place, isAnswered)
	})
}

// noteAnswer is called when a host has accepted or started a rank of w, for which a drain may wait.
func (s *State) noteAnswer(w *world, rank uint32) {
	if h := s.hostOf(w, rank); h.isDraining() {
		s.reviewWaitsOn(h)
	}
}

// resumeDrain stops w if it is on a draining host, and the drain no longer spares it.
func (s *State) resumeDrain(w *world) {
	for _, p := range w.places.Values() {
		h := s.hostAt(p.Host)
		if s.drainStops(h, w) && !s.placeHasEnded(w, p) && !s.drainAwaitsAnswer(w, h) {
			leaving := s.blameDrain(w, h, h.rec.Scheduling.Reason)
			s.stopRanks([]ending{leaving}, w.rec.FirstCause.Text)
			return
		}
	}
}

// Ranks that miss a waiting peer.

// blameWaitingPeer spares w a restart if its first cause may be the result of a missing peer.
func (s *State) blameWaitingPeer(w *world) {
	old := w.rec.FirstCause
	if !s.follows(peersAwaitWaitingRanks) || !s.isRestarted(w.rec) || !mayFollowPeer(old, w.rec.Spec.GetRestart()) {
		return
	}
	awaited := s.awaitedByPeers(w)
	if awaited == "" {
		return
	}
	cause := proto.CloneOf(old)
	cause.Text = clip(fmt.Sprintf("%s, while other ranks waited for %s", clipTo(old.Text, maxText/2), awaited))
	cause.Fault = musterv1.Cause_FAULT_HOST
	if s.areIndependent(w.rec) { // the episode does not await that host, so the rank needs a pause
		cause.Fault = musterv1.Cause_FAULT_PEER
	}
	s.withdrawBlameFromHost(w.rec.World, old)
	s.setFirstCause(w, cause)
}

// awaitedByPeers describes the image or the host for which peers of w wait; "" if there is none.
func (s *State) awaitedByPeers(w *world) string {
	if r, _ := s.roleOf(w.rec); r != nil && len(r.heldBackPeers()) > 0 {
		return "their image"
	}
	if len(w.vacant) > 0 {
		return "a host"
	}
	for rank, slot := range w.members.from(0) {
		if h := s.hostOf(w, rank); isUnanswered(s.recs.at(slot)) && s.isSilentSinceOrder(w, slot, h) {
			return "host " + h.name
		}
	}
	return ""
}

// isSilentSinceOrder reports whether h has not reported since it got the order for a rank, although
// two reports or a restart have passed. A host that is merely slower than the others must excuse
// nothing, or a program that always crashes at once would restart for ever.
func (s *State) isSilentSinceOrder(w *world, slot Slot, h *host) bool {
	reportedNs, orderedNs := s.lastReport.at(h.slot), s.lastReport.at(slot)
	hasMissedReports := s.core.ClockNs-reportedNs > 2*s.hostRecord(h).timeouts.GetReportIntervalNs()
	hasMissedRestart := s.recs.at(slot).order < w.rec.AttemptNumber
	return reportedNs <= orderedNs && (hasMissedReports || hasMissedRestart)
}

// refundWaitForLostHost returns the restarts that w has used while ranks of a place waited for its
// host, which is now lost.
func (s *State) refundWaitForLostHost(w *world, p *musterv1.PlaceRecord) {
	if s.follows(peersAwaitWaitingRanks) && s.anyRankOfPlace(w, p.Place, isUnanswered) {
		s.refundRestarts(w, func(c *musterv1.Cause) bool { return s.isFailureSinceLastReport(c, s.hostAt(p.Host)) })
	}
}

// isQueuedAgain reports whether the ranks of a world that have started must be patient, because
// others wait for hosts.
func (s *State) isQueuedAgain(rec *musterv1.WorldRecord) bool {
	return s.follows(peersAwaitWaitingRanks) && rec.Condition.Status == musterv1.Status_STATUS_PENDING
}

// stallAwaitsPeers reports whether a stalled rank of a world may only miss peers in the queue.
func (s *State) stallAwaitsPeers(rec *musterv1.WorldRecord) bool {
	return s.isQueuedAgain(rec) && !s.areIndependent(rec)
}

// renewPatience gives the ranks of w their time to finish and to advance again, after the queue.
func (s *State) renewPatience(w *world) {
	if w.rec.CompletedSinceNs != 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.CompletedSinceNs = nonZero(s.core.ClockNs) })
		s.armTimer(TimerFinish, w.rec)
	}
	if stalled := w.rec.Stalled; stalled != nil && !stalled.Named && !s.areIndependent(w.rec) {
		patienceNs := min(max(stalled.FirstNs-stalled.SinceNs, 0), maxTimeout)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Stalled.FirstNs = s.core.ClockNs + patienceNs })
		s.armTimer(TimerStall, w.rec)
	}
}

// scriptAwaitsNodes reports whether w is a batch job whose script cannot begin for lack of a host.
func (s *State) scriptAwaitsNodes(w *world) bool {
	return s.follows(peersAwaitWaitingRanks) && w.rec.Spec.GetExec().GetSteps() && len(w.vacant) > 0
}
