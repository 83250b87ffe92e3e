package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A place that moves waits for a silent master.
//
// If the spec names the port, all places get their first orders together. Should the master be
// replaced before it answers, each rank that has its address starts again (startOthersAgain). Hosts
// often fall silent together, and expire one after the other. So a place that has lost its orders
// gets no new ones while the order of rank 0 is pending. This ends when the world is Live.
//
// Scripts in testdata: hosts_master_fixed_port.txt and hosts_master_silent.txt.

// mayAwaitMaster reports whether the rule applies to w. Ranks with an image start together anyway.
func (s *State) mayAwaitMaster(w *world) bool {
	if !s.follows(movedPlacesAwaitMaster) || w.rec.Spec.GetExec().GetMasterPort() == 0 {
		return false
	}
	return !hasImage(w.rec.Spec) && !w.rec.Condition.WasLive
}

// awaitsMaster reports whether the places of w that have no orders must wait.
func (s *State) awaitsMaster(w *world) bool {
	return s.mayAwaitMaster(w) && s.waitOfRankZero(w) == unanswered
}

func (s *State) waitOfRankZero(w *world) wait {
	_, rec := s.lookup(id.Worker(w.rec.World, 0))
	return rec.wait()
}

// lacksOrders reports whether no rank of a place has a spawn order.
func (s *State) lacksOrders(w *world, p *musterv1.PlaceRecord) bool {
	return !s.anyRankOfPlace(w, p.Place, func(r *record) bool { return r.isHosted() && r.order != 0 })
}

func (s *State) anyPlaceLacksOrders(w *world) bool {
	return slices.ContainsFunc(w.places.Values(), func(p *musterv1.PlaceRecord) bool { return s.lacksOrders(w, p) })
}

// noteSpawnNotPending notes that the spawn order of a rank was accepted or canceled.
func (s *State) noteSpawnNotPending(w *world, rank uint32) {
	if rank == 0 && s.mayAwaitMaster(w) {
		w.masterMayHaveAnswered = true
		s.touch(w)
	}
}

// settleMasterWait orders the places that have waited, once the master has answered. It leaves the
// other places alone, since a rank there may lack its order because its host has refused it.
func (s *State) settleMasterWait(w *world) {
	hasAnswered := w.masterMayHaveAnswered && s.waitOfRankZero(w) == noWait
	if hasAnswered && s.anyPlaceLacksOrders(w) {
		s.scheduleSpawnsIf(w, func(p *musterv1.PlaceRecord) bool { return s.lacksOrders(w, p) })
	}
}
