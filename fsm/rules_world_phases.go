package fsm

import (
	"slices"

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
//	and it is restarted      moves     is stopped    is stopped   is stopped  movesWhileItRuns
//	its host refuses it      moves     moves         moves        fails       hostRefused
//	its world is stopped     stops (3) ends (4)      is stopped   is stopped  targetWorker
//	its world restarts       stops (3) is stopped    is stopped   is stopped  targetWorker
//	its time limit           stands    runs          runs         runs        trackRunTime
//	peers at its fixed port  wait      wait          wait         start       awaitsMaster
//	a signal                 is missed is tried      is tried     is sent     Programs
//	an exec                  fails     fails         fails        begins      execTarget
//
//	(1) for the host's answer or loss; with a restart policy it is stopped. To a world that a drain
//	    waits for, the host is only cordoned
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
	h := s.hostAt(hello.Proc.GetRank())
	if s.holdsReplacedRun(h, hello) {
		return
	}
	isReceived := func(r *record) bool {
		return r.assigned() > musterv1.Assignment_STATE_ASSIGNED || slices.Contains(hello.Held, r.order)
	}
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		if s.anyRankOfPlace(w, p.Place, isReceived) || s.stillFits(w, p) {
			continue
		}
		s.unassignPlace(w, p)
		s.takeBackPlace(w, p)
	}
}

// holdsReplacedRun reports whether a hello lists an order that is no present run on its host. That
// may be the earlier run of any rank there.
func (s *State) holdsReplacedRun(h *host, hello *musterv1.HelloMember) bool {
	present := 0
	for seat := range s.ranksOn(h) {
		_, rec := s.lookup(seat)
		if slices.Contains(hello.Held, rec.spawnedBy()) {
			present++
		}
	}
	return present < len(hello.Held)
}

// movesWhileItRuns reports whether the restart of some ranks, which ascend, would take a place from
// a host that may still run it. Only on the same host does a run await its predecessor, so such a
// move needs the stop of all ranks.
func (s *State) movesWhileItRuns(w *world, ranks []uint32) bool {
	keepsItsPlace := func(r *record) bool {
		_, isRestarted := slices.BinarySearch(ranks, r.rank)
		return !isRestarted && r.phase() > heldBack
	}
	places := w.places.Values()
	othersGoOn := func(p *musterv1.PlaceRecord) bool { return s.anyRankOfPlace(w, p.Place, keepsItsPlace) }
	return w.rec.Spec.GetExec() != nil && slices.ContainsFunc(places, func(p *musterv1.PlaceRecord) bool {
		if othersGoOn(p) || !s.isBoundToHost(w, p) {
			return false
		}
		leavesDuringPull := hasImage(w.rec.Spec) && !s.hostAt(p.Host).mayStart(p) // see mustLeaveHost
		staysAsMaster := p.Place == 0 && slices.ContainsFunc(places, func(other *musterv1.PlaceRecord) bool {
			return othersGoOn(other) && s.mayRunPlace(w, other)
		})
		return (leavesDuringPull && !staysAsMaster) || !s.stillFits(w, p)
	})
}
