package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// With a fixed port, the other places wait for the master.
//
// If the master is replaced, each rank that has its address starts again (startOthersAgain). A free
// port prevents that, since the other hosts wait until the master has named it. If the spec names
// the port, they wait until a rank of place 0 has started. A confirmation would not do, because a
// host also confirms an order that it refuses. The rule ends when the world is Live.
//
// Older rules give all places their first orders together. Only a place that has lost its orders
// waits, and only while the order of rank 0 is pending.
//
// Scripts in testdata: hosts_master_fixed_port.txt and hosts_master_silent.txt.

// mayAwaitMaster reports whether the rule applies to w. Ranks with an image start together anyway.
func (s *State) mayAwaitMaster(w *world) bool {
	if !s.follows(movedPlacesAwaitMaster) || w.rec.Spec.GetExec().GetMasterPort() == 0 {
		return false
	}
	return !hasImage(w.rec.Spec) && !hasStarted(w.rec.Condition)
}

// awaitsMaster reports whether the places of w that have no orders must wait.
func (s *State) awaitsMaster(w *world) bool {
	if !s.mayAwaitMaster(w) {
		return false
	}
	if !s.follows(fixedPortsAwaitMaster) {
		return isUnanswered(s.rankZero(w))
	}
	hasStarted := func(r *record) bool { return r.phase() >= runStarted }
	return s.anyRankOfPlace(w, 0, (*record).isHosted) && !s.anyRankOfPlace(w, 0, hasStarted)
}

// isExemptFromMasterWait reports whether a place gets orders even while its world awaitsMaster.
func (s *State) isExemptFromMasterWait(w *world, p *musterv1.PlaceRecord) bool {
	return p.Place == 0 || !s.lacksOrders(w, p)
}

func (s *State) rankZero(w *world) *record {
	_, rec := s.lookup(id.Worker(w.rec.World, 0))
	return rec
}

// lacksOrders reports whether no rank of a place has a spawn order.
func (s *State) lacksOrders(w *world, p *musterv1.PlaceRecord) bool {
	return !s.anyRankOfPlace(w, p.Place, func(r *record) bool { return r.isHosted() && r.order != 0 })
}

func (s *State) anyPlaceLacksOrders(w *world) bool {
	return slices.ContainsFunc(w.places.Values(), func(p *musterv1.PlaceRecord) bool { return s.lacksOrders(w, p) })
}

// noteSpawnNotPending notes that the spawn order of a rank was accepted or canceled, or that its
// run has started or ended.
func (s *State) noteSpawnNotPending(w *world, rank uint32) {
	isAwaited := rank == 0 || (s.follows(fixedPortsAwaitMaster) && placeOf(w.rec, rank) == 0)
	if isAwaited && s.mayAwaitMaster(w) {
		w.masterMayHaveAnswered = true
		s.touch(w)
	}
}

// settleMasterWait orders the places that have waited, once the master has answered. It leaves the
// other places alone, since a rank there may lack its order because its host has refused it.
func (s *State) settleMasterWait(w *world) {
	if !w.masterMayHaveAnswered {
		return
	}
	hasAnswered := !s.rankZero(w).waits()
	if s.follows(fixedPortsAwaitMaster) {
		hasAnswered = !s.awaitsMaster(w)
	}
	if hasAnswered && s.anyPlaceLacksOrders(w) {
		s.scheduleSpawnsIf(w, func(p *musterv1.PlaceRecord) bool { return s.lacksOrders(w, p) })
	}
}
