package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file creates the orders that start ranks, and tracks all orders until they are accepted.
//
// An order is an instruction to a member, its addressee. The state stores no orders. It stores
// records from which they follow, so a new leader finds the same orders:
//
//	kind           addressee  instruction     pending while
//	orderSpawn     a host     start a rank    the rank is ASSIGNED, and has an order number
//	orderStopRank  a host     stop a rank     the target of the stop is not accepted or done
//	orderStop      a worker   stop itself     the same
//
// State.pending is the index of the pending orders. A rule that changes such a record must also
// update that index, with scheduleOrders or cancelOrder. Stop orders are created in
// rules_world_stop.go, and view_orders.go builds the messages that the leader sends.
//
// The id of an order is a number of the state, so the orders of an addressee ascend. The addressee
// confirms the highest id that it has accepted, which covers all earlier orders. A member that
// neither confirms nor reports in time is lost (rules_member_expiry.go).
//
// A rank gets its spawn order in three steps:
//
//  1. Its place gets a host, and assignRanks gives the rank a record in the state ASSIGNED.
//  2. When the world may start, scheduleSpawns draws the order. Its id identifies the run.
//  3. The host confirms the order, and the rank is ACCEPTED. See rules_member_runs.go for what
//     follows.
//
// Scripts in testdata: hosts_orders.txt, hosts_gang.txt, hosts_master.txt, hosts_self_joined.txt,
// hosts_self_joined_first.txt, hosts_stop_unconfirmed.txt.

// assignRanks gives a record to each rank of a place that a host must start. It returns the ranks
// of the place that are ASSIGNED afterwards. A process that has joined by itself keeps its rank if
// it is Alive or Completed.
func (s *State) assignRanks(w *world, place uint32) (assigned []uint32) {
	from, to := RanksOf(w.rec, place)
	for rank := from; rank < to; rank++ {
		m := id.Worker(w.rec.World, rank)
		_, present := s.lookup(m)
		if present.isHosted() {
			if present.assigned() == musterv1.Assignment_STATE_ASSIGNED {
				assigned = append(assigned, rank)
			}
			continue
		}
		if present != nil {
			if present.isAlive() || present.health == musterv1.Health_HEALTH_COMPLETED {
				continue
			}
			s.supersede(w, present)
		}
		s.supersedeDetached(m)
		rec := s.newRecord(m, musterv1.Mode_MODE_MANAGED_BY_SYSTEM, w.rec.Timeouts)
		rec.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
		s.putMember(w, rec, s.core.ClockNs)
		assigned = append(assigned, rank)
	}
	return assigned
}

// scheduleSpawns orders the hosts of w to start the ranks that have no order yet. It orders only
// what may start at present, so rules call it again whenever an obstacle has gone.
//
// A world with a program starts as a gang: its orders wait until no place wants a host. Unless the
// spec names the port at which the processes meet, the host of place 0 must choose that port. So it
// gets its orders first, and the other hosts get theirs when it has reported the port. In a world
// without a program each host gets its orders at once. For a fixed port, see
// rules_world_master_wait.go.
func (s *State) scheduleSpawns(w *world) {
	awaitsMaster := s.awaitsMaster(w)
	s.scheduleSpawnsIf(w, func(p *musterv1.PlaceRecord) bool { return !awaitsMaster || s.isExemptFromMasterWait(w, p) })
}

// scheduleSpawnsIf is scheduleSpawns for some of the places.
func (s *State) scheduleSpawnsIf(w *world, isChosen func(*musterv1.PlaceRecord) bool) {
	if !w.mayOrderSpawns() {
		return
	}
	if w.waitingRuns() > 0 {
		s.touch(w) // the same obstacles delay the release of runs that have their image
	}
	duePlaces := PlacesOf(w.rec)
	if exec := w.rec.Spec.Exec; exec != nil {
		if len(w.vacant) > 0 || s.awaitsGPUReport(w) || s.isHeldByArray(w) {
			return
		}
		hasMaster := s.refreshMasterAddress(w, exec.MasterPort)
		if !hasMaster {
			return
		}
		// If place 0 has no host, no port will be reported, and the other places need not wait.
		if w.rec.MasterPort == 0 && s.hostOf(w, 0) != nil {
			duePlaces = 1
		}
	}
	if s.follows(runsArePaused) && !w.rec.WaitsForHosts && w.alive.all == 0 && w.places.Len() > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.WaitsForHosts = true }) // it is from older rules
	}
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		if place >= duePlaces {
			return false
		}
		if isChosen(p) {
			s.schedulePlace(w, p)
		}
		return true
	})
}

// mayOrderSpawns reports whether w has a spec, and waits for no stop, pause, predecessor or role of
// its job. After a restore it may also wait for its hosts or for its release.
func (w *world) mayOrderSpawns() bool {
	isWaiting := w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 || w.rec.AwaitsRoles || w.rec.AfterRestore != 0
	return w.rec.Spec != nil && !isWaiting && len(w.rec.Predecessors) == 0
}

// refreshMasterAddress stores where the processes of w meet, which is at the machine of rank 0. An
// earlier address stays as long as any rank runs, or if no other master will come. A new address
// gets the given port, which may be 0, or the earlier port if the new master will not choose one.
// The result is false if there is no address, and rank 0 has no machine yet.
func (s *State) refreshMasterAddress(w *world, port uint32) bool {
	if s.masterMoved(w) && !s.isAnyRunning(w, nil) && !s.masterIsGoneForGood(w) {
		if port == 0 && s.masterChoosesNoPort(w) {
			port = w.rec.MasterPort
		}
		s.setMaster(w, nil, 0)
	}
	if w.rec.MasterAddress != "" {
		return true
	}
	master := s.masterOf(w)
	if master == nil {
		return false
	}
	s.setMaster(w, master, port)
	return true
}

// schedulePlace draws a spawn order for each ASSIGNED rank of a place that has none, and schedules
// those orders for the host of the place.
func (s *State) schedulePlace(w *world, p *musterv1.PlaceRecord) {
	var host *record // nil until a rank needs an order
	orders := make([]pendingOrder, 0, maxChosenPerHost)
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			continue
		}
		rec := s.recs.at(slot)
		if rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order != 0 {
			continue
		}
		if host == nil {
			host = s.hostRecord(s.hostAt(p.Host))
		}
		rec = rec.clone()
		rec.order = s.draw()
		rec.machineName = host.machineName
		if hasImage(w.rec.Spec) && host.isAlive() { // a wait on a lost host might never end
			rec.setImageWait(fetchingImage)
		}
		s.putMember(w, rec, s.core.ClockNs)
		order, _ := pendingSpawn(rec, s.core.ClockNs)
		orders = append(orders, order)
	}
	if host != nil {
		s.scheduleOrders(host.seat(), orders...)
	}
}

// cancelSpawn cancels the order to start a rank, if its host has not accepted that order. It only
// updates the index: the caller must replace or drop the record.
func (s *State) cancelSpawn(w *world, rec *record) {
	order, isPending := pendingSpawn(rec, 0)
	if !isPending {
		if rec.isRunning() && s.follows(fixedPortsAwaitMaster) {
			s.noteSpawnNotPending(w, rec.rank)
		}
		return
	}
	if h := s.hostOf(w, rec.rank); h != nil {
		s.cancelOrder(h.seat(), order.id)
	}
	s.noteSpawnNotPending(w, rec.rank)
}

// The orders that follow from records.

// pendingSpawn returns the order to start a rank, if that order is pending. A rank that has not
// begun does not report, so its time of the last report is when the order became due.
func pendingSpawn(rec *record, lastReportNs int64) (order pendingOrder, ok bool) {
	if rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order == 0 {
		return pendingOrder{}, false
	}
	return pendingOrder{id: rec.order, dueNs: lastReportNs, kind: orderSpawn, subject: rec.seat()}, true
}

// isStopPending reports whether a stop waits for a target whose order has not been accepted.
func isStopPending(t *musterv1.StopTarget) bool { return !t.Done && !t.Accepted && t.Order != 0 }

// pendingStop returns the order that stops a target, and its addressee. That is the host in t.Via,
// or else the target itself.
func pendingStop(operation uint64, t *musterv1.StopTarget) (addressee id.Seat, order pendingOrder) {
	order = pendingOrder{id: t.Order, dueNs: t.DueNs, kind: orderStop, subject: id.SeatOf(t.Proc), operation: operation}
	if t.Via == nil {
		return order.subject, order
	}
	order.kind = orderStopRank
	return id.SeatOf(t.Via), order
}

// Delivery and confirmation.

// scheduleOrders adds pending orders for an addressee, and announces them to the leader. Their ids
// must have just been drawn, so that the orders of the addressee still ascend.
func (s *State) scheduleOrders(addressee id.Seat, orders ...pendingOrder) {
	s.setPending(addressee, append(s.pending[addressee], orders...))
	if rec := s.holder(addressee); rec != nil {
		s.announceOrders(rec)
	}
}

// cancelOrder removes an order from the index, if the order is pending.
func (s *State) cancelOrder(addressee id.Seat, orderID uint64) {
	orders := s.pending[addressee]
	i, found := slices.BinarySearchFunc(orders, pendingOrder{id: orderID}, comparePending)
	if found {
		s.setPending(addressee, slices.Delete(orders, i, i+1))
	}
}

// announceOrders reports to the leader that a member has pending orders, and when the oldest must
// be delivered. A Detached member has no such deadline.
func (s *State) announceOrders(rec *record) {
	announced := s.entry.effects.Orders
	if n := len(announced); n > 0 && announced[n-1].Incarnation == rec.incarnation {
		return // the previous announcement of this entry was for the same member
	}
	s.entry.effects.Orders = append(announced, rec.ref())
	if slot, present := s.lookup(rec.seat()); present != nil {
		if t, ok := s.DeliveryTimer(slot); ok {
			s.reportTimer(t)
		}
	}
}

// announceNotices reports to the leader that the notices for the hosts of w have changed. The
// leader then reads them with Notices.
func (s *State) announceNotices(w *world) {
	for _, p := range w.places.Values() {
		host := s.hostRecord(s.hostAt(p.Host))
		s.entry.effects.Notices = append(s.entry.effects.Notices, host.ref())
	}
}

// confirmOrders notes that p has accepted its orders up to highest. It ignores an incarnation that
// has lost its seat, a repeated confirmation, and a number that the state has not drawn yet.
func (s *State) confirmOrders(p *musterv1.ProcRef, highest uint64) {
	present := s.joinedAs(p)
	if present == nil || highest <= present.highestOrder() || highest > s.core.Number {
		return
	}
	m := present.seat()
	rec := present.clone()
	rec.setHighestOrder(highest)
	if rec.mode() == musterv1.Mode_MODE_DETACHED {
		s.putDetached(rec)
	} else {
		slot, _ := s.lookup(m)
		s.replaceMember(s.worldOrPool(m), slot, rec)
	}
	s.markOrdersAccepted(m, highest)
}

// markOrdersAccepted removes the orders up to highest from the index. It marks them as accepted in
// the records from which they follow.
func (s *State) markOrdersAccepted(addressee id.Seat, highest uint64) {
	orders := s.pending[addressee]
	n, _ := slices.BinarySearchFunc(orders, pendingOrder{id: highest + 1}, comparePending)
	if n == 0 {
		return
	}
	s.setPending(addressee, slices.Clone(orders[n:]))
	for _, order := range orders[:n] {
		if order.kind == orderSpawn {
			s.markSpawnAccepted(order)
		} else {
			s.markStopAccepted(order)
		}
	}
}

// markSpawnAccepted moves the rank of a spawn order to the state ACCEPTED.
func (s *State) markSpawnAccepted(order pendingOrder) {
	slot, present := s.lookup(order.subject)
	rec := present.clone()
	rec.setAssigned(musterv1.Assignment_STATE_ACCEPTED)
	w := s.worlds[order.subject.World]
	s.replaceMember(w, slot, rec)
	s.noteAnswer(w, rec.rank)
	s.noteSpawnNotPending(w, rec.rank)
}

// markStopAccepted notes in the target of a stop that its order was accepted.
func (s *State) markStopAccepted(order pendingOrder) {
	op := s.stops[order.operation]
	s.updateTarget(op, op.index[order.subject], func(t *musterv1.StopTarget) { t.Accepted = true })
	if !s.follows(restartAwaitsOrders) || order.kind != orderStopRank {
		return
	}
	// A stop may wait for a rank that it has cancelled, since the spawn order may still be on its way
	// (mayStillStart). The host has now accepted a later order, so it will not start that rank.
	if _, rec := s.lookup(order.subject); rec.assigned() == musterv1.Assignment_STATE_ENDED {
		s.targetDone(s.worlds[order.subject.World], rec.ref(), notStarted)
	}
}
