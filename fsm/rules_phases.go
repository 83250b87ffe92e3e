package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// "Ordered" is not "not started".
//
// The state learns of a start only after it has happened, and that news can be lost with a leader.
// So a rank whose order is unanswered may be running. These rules read the phase of a rank:
//
//	                         heldBack  unanswered    runAccepted  runStarted  see
//	its host is cordoned     moves     stays         stays        stays       mustLeaveHost
//	its host is drained      moves     waits (1)     is stopped   is stopped  drainHost
//	its host is lost         moves     moves         is lost      is lost     loseHostAndRanks
//	its host leaves          moves     moves         fails        fails       vacateHost
//	another agent joins      stays     is reordered  fails        fails       hostRestarted
//	its host ceases to fit   moves     waits (2)     stays        stays       takeBackUnsuitable
//	and it is restarted      moves     is stopped    is stopped   is stopped  stopRanksThatMove
//	its host refuses it      moves     moves         moves        fails       hostRefused
//	its world is stopped     stops (3) ends (4)      is stopped   is stopped  targetWorker
//	its world restarts       stops (3) is stopped    is stopped   is stopped  targetWorker
//	its time limit           stands    runs          runs         runs        trackRunTime
//	peers at its fixed port  wait      wait          wait         start       awaitsMaster
//	a signal                 is missed is tried      is tried     is sent     Programs
//	an exec                  fails     fails         fails        begins      execTarget
//
//	(1) for the host's answer or loss; with a restart policy it is stopped
//	(2) for the host's first hello or loss; it stays if that hello lists its order
//	(3) if its host pulls the image; a rank without an order ends at once
//	(4) but it is stopped if its job may run it again
//
// Each move goes through vacatePlace, which leaves a place alone while it isBoundToHost. That bond
// ends with a stop, with the host's word that it lacks the order, or with the host's lease.
//
// TestPhases tries each cell. Give a new rule that reads a phase a row here and there. See also
// hosts_relabelled.txt in testdata.

// runPhase is how far the run of a rank has come, as far as the state knows.
type runPhase uint8

const (
	notHosted runPhase = iota
	// heldBack means that the rank waits for a host, a peer, a pause or an image. The state has not
	// let it start, so it has certainly not run.
	heldBack
	// unanswered means that its host has not confirmed the order. That host may be dead, or may have
	// started the program.
	unanswered
	runAccepted
	runStarted
	runEnded
)

// phase returns the phase of a rank. r may be nil.
func (r *record) phase() runPhase {
	switch state := r.assigned(); {
	case !r.isHosted():
		return notHosted
	case r.imageWait() != notWaiting:
		return heldBack
	case state == musterv1.Assignment_STATE_ACCEPTED:
		return runAccepted
	case state == musterv1.Assignment_STATE_STARTED:
		return runStarted
	case state != musterv1.Assignment_STATE_ASSIGNED:
		return runEnded
	case r.order == 0:
		return heldBack
	}
	return unanswered
}

// waits reports whether a rank waits for the state, or for its host's answer. r may be nil.
func (r *record) waits() bool { return isHeldBack(r) || isUnanswered(r) }

// isBoundToHost reports whether a rank of a place would run twice if another host got that place.
func (s *State) isBoundToHost(w *world, p *musterv1.PlaceRecord) bool {
	agent := s.hostRecord(s.hostAt(p.Host))
	if !s.follows(placesAwaitTheirHost) || !agent.isAlive() {
		return false
	}
	return s.anyRankOfPlace(w, p.Place, func(r *record) bool { return r.mayHaveProcess(agent) })
}

// mayHaveProcess reports whether the agent of a rank's host may run its program, or be about to.
func (r *record) mayHaveProcess(agent *record) bool {
	if isUnanswered(r) { // An agent gets no orders between its join and its first hello.
		return agent.greeted || r.order < agent.incarnation
	}
	return r.phase() == runAccepted || r.phase() == runStarted
}

// takeBackUnreceived takes back the places that do not fit a host since its join, and whose orders
// it has never received. Only a first hello shows that, since a later one may cross an order.
func (s *State) takeBackUnreceived(hello *musterv1.HelloMember) {
	if !s.follows(placesAwaitTheirHost) {
		return
	}
	isReceived := func(r *record) bool {
		return r.assigned() > musterv1.Assignment_STATE_ASSIGNED || slices.Contains(hello.Held, r.order)
	}
	for _, p := range slices.Clone(s.hostAt(hello.Proc.GetRank()).places) {
		w := s.worlds[p.World]
		if s.anyRankOfPlace(w, p.Place, isReceived) || s.stillFits(w, p) {
			continue
		}
		s.unassignPlace(w, p)
		s.takeBackPlace(w, p)
	}
}

// stopRanksThatMove restarts some ranks through a stop if one of them may run, and is to get
// another host. It reports whether it did. Only on the same host does a run await its predecessor.
func (s *State) stopRanksThatMove(w *world, ranks []uint32) bool {
	movesWhileItRuns := func(rank uint32) bool {
		p, isPlaced := w.places.Get(placeOf(w.rec, rank))
		if !isPlaced || !s.isBoundToHost(w, p) {
			return false
		}
		leavesDuringPull := hasImage(w.rec.Spec) && !s.hostAt(p.Host).mayStart(p)
		return leavesDuringPull || !s.stillFits(w, p)
	}
	if w.rec.Spec.GetExec() == nil || !slices.ContainsFunc(ranks, movesWhileItRuns) {
		return false
	}
	why := "a restart of " + printRanks(ranks) + " was requested"
	cause := s.newCause(musterv1.Cause_FAULT_REQUEST, why)
	cause.Caller = s.entry.caller
	s.setFirstCause(w, cause)
	restarting := musterv1.RestartPolicy_RANKS_FAILED
	if placeOf(w.rec, ranks[0]) == 0 && movesWhileItRuns(ranks[0]) {
		restarting = musterv1.RestartPolicy_RANKS_ALL // They must meet at the next host of rank 0.
	}
	s.stopRanks([]ending{{world: w, restarting: restarting}}, why)
	for _, rank := range ranks {
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		switch {
		case s.isStopTarget(w, rec):
		case rec.phase() == runEnded: // A partial restart would spare a completed rank.
			s.restartRank(w, rank)
		default:
			s.targetWorker(s.stops[w.rec.Stop], w, rec)
		}
	}
	return true
}
