package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// schedule adds pending orders, whose numbers were just drawn and so are the greatest.
func (s *State) schedule(addressee id.Seat, orders ...pendingOrder) {
	s.setPending(addressee, append(s.pending[addressee], orders...))
	if rec := s.holder(addressee); rec != nil {
		s.announce(rec)
	}
}

// cancel removes an order, if it is pending.
func (s *State) cancel(addressee id.Seat, id uint64) {
	orders := s.pending[addressee]
	i, found := slices.BinarySearchFunc(orders, pendingOrder{id: id}, comparePending)
	if found {
		s.setPending(addressee, slices.Delete(orders, i, i+1))
	}
}

// announce points the leader at the pending orders of a member, and at the deadline of the oldest.
func (s *State) announce(rec *record) {
	orders := s.entry.effects.Orders
	if n := len(orders); n > 0 && orders[n-1].Incarnation == rec.incarnation {
		return
	}
	s.entry.effects.Orders = append(orders, rec.ref())
	if slot, present := s.lookup(rec.seat()); present != nil {
		if t, ok := s.DeliveryTimer(slot); ok {
			s.timer(t)
		}
	}
}

// confirm notes that p has accepted its orders up to highest.
func (s *State) confirm(p *musterv1.ProcRef, highest uint64) {
	rec := s.joinedAs(p)
	if rec == nil || highest <= rec.highestOrder() || highest > s.core.Number {
		return
	}
	m := rec.seat()
	changed := rec.clone()
	changed.setHighestOrder(highest)
	if rec.mode() == musterv1.Mode_MODE_DETACHED {
		s.putDetached(changed)
	} else {
		slot, _ := s.lookup(m)
		s.replaceMember(s.home(m), slot, changed)
	}
	s.accepted(m, highest)
}

// accepted removes the orders up to highest from the index, and notes in their records that they
// were accepted.
func (s *State) accepted(addressee id.Seat, highest uint64) {
	orders := s.pending[addressee]
	n, _ := slices.BinarySearchFunc(orders, pendingOrder{id: highest + 1}, comparePending)
	if n == 0 {
		return
	}
	s.setPending(addressee, slices.Clone(orders[n:]))
	for _, d := range orders[:n] {
		if d.kind == orderSpawn {
			slot, rec := s.lookup(d.subject)
			rec = rec.clone()
			rec.setAssigned(musterv1.Assignment_STATE_ACCEPTED)
			s.replaceMember(s.worlds[d.subject.World], slot, rec)
		} else {
			op := s.stops[d.operation]
			s.updateTarget(op, op.index[d.subject], func(t *musterv1.StopTarget) { t.Accepted = true })
			if _, rec := s.lookup(d.subject); s.follows(restartAwaitsOrders) && d.kind == orderStopRank && rec.assigned() == musterv1.Assignment_STATE_ENDED {
				s.targetDone(s.worlds[d.subject.World], rec.ref(), notStarted) // see mayStillStart
			}
		}
	}
}

// pendingSpawn returns the order to start a rank, if it is pending. A rank that has not begun does
// not report, so the time of its last report is when the order became due.
func pendingSpawn(rec *record, lastReportNs int64) (d pendingOrder, ok bool) {
	if rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order == 0 {
		return pendingOrder{}, false
	}
	return pendingOrder{id: rec.order, dueNs: lastReportNs, kind: orderSpawn, subject: rec.seat()}, true
}

// isStopPending reports whether a target has an order that was not accepted.
func isStopPending(t *musterv1.StopTarget) bool { return !t.Done && !t.Accepted && t.Order != 0 }

// pendingStop returns the order of a target, and its addressee.
func pendingStop(operation uint64, t *musterv1.StopTarget) (id.Seat, pendingOrder) {
	d := pendingOrder{id: t.Order, dueNs: t.DueNs, kind: orderStop, subject: id.SeatOf(t.Proc), operation: operation}
	if t.Via == nil {
		return d.subject, d
	}
	d.kind = orderStopRank
	return id.SeatOf(t.Via), d
}

// announceNotices points the leader at the hosts of w.
func (s *State) announceNotices(w *world) {
	for _, p := range w.places.Values() {
		s.entry.effects.Notices = append(s.entry.effects.Notices, s.hostRecord(s.hostAt(p.Host)).ref())
	}
}

// assignRanks assigns the ranks of a place that are to be started, and returns them. A living
// process that joined by itself keeps its rank.
func (s *State) assignRanks(w *world, place uint32) (assigned []uint32) {
	from, to := RanksOf(w.rec, place)
	for rank := from; rank < to; rank++ {
		m := id.Worker(w.rec.World, rank)
		_, present := s.lookup(m)
		if present.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			assigned = append(assigned, rank)
			continue
		}
		if present.isHosted() || present != nil && (isHealthy(present) || present.isAlive()) {
			continue
		}
		if present != nil {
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

// scheduleSpawns orders hosts to start the ranks that they have not been ordered to start.
//
// A world with a program starts as a gang. Its orders wait until every place has a host. The host
// of place 0 gets them first and chooses the port at which the processes meet; then the other hosts
// get theirs. In any other world each host gets its orders at once.
func (s *State) scheduleSpawns(w *world) {
	if w.rec.Spec == nil || w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 || w.rec.AwaitsRoles {
		return
	}
	places := PlacesOf(w.rec)
	if exec := w.rec.Spec.Exec; exec != nil {
		if len(w.vacant) > 0 {
			return
		}
		if s.masterMoved(w) && !s.isAnyRunning(w, nil) {
			s.setMaster(w, nil, 0)
		}
		if w.rec.MasterAddress == "" {
			first := s.masterOf(w)
			if first == nil {
				return
			}
			s.setMaster(w, first, exec.MasterPort)
		}
		if w.rec.MasterPort == 0 && s.hostOf(w, 0) != nil { // else nobody chooses a port
			places = 1
		}
	}
	w.places.Scan(func(place uint32, rec *musterv1.PlaceRecord) bool {
		if place >= places {
			return false
		}
		s.schedulePlace(w, rec)
		return true
	})
}

// schedulePlace orders a host to start the ranks of a place, unless that was done.
func (s *State) schedulePlace(w *world, p *musterv1.PlaceRecord) {
	var host *record
	orders := make([]pendingOrder, 0, mostChosen)
	for rank, to := RanksOf(w.rec, p.Place); rank < to; rank++ {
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
		rec.order, rec.machineName = s.draw(), host.machineName
		s.putMember(w, rec, s.core.ClockNs)
		d, _ := pendingSpawn(rec, s.core.ClockNs)
		orders = append(orders, d)
	}
	if host != nil {
		s.schedule(host.seat(), orders...)
	}
}

// cancelSpawn cancels the order to start a rank, if its host has not accepted it.
func (s *State) cancelSpawn(w *world, rec *record) {
	if d, ok := pendingSpawn(rec, 0); ok {
		if h := s.hostOf(w, rec.rank); h != nil {
			s.cancel(h.seat(), d.id)
		}
	}
}
