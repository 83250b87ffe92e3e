package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An order is pending until its addressee has accepted it. Pending orders follow from other
// records: a hosted rank whose start the host has not accepted, and a target of a running stop that
// has not accepted its order. State.pending is their index, by addressee.

// pendingOrder points at what an order is about.
type pendingOrder struct {
	id        uint64
	dueNs     int64
	kind      orderKind
	subject   id.Seat // the rank to start, or the target of the stop
	operation uint64  // of a stop
}

type orderKind uint8

const (
	orderStop     orderKind = iota // the addressee stops itself
	orderStopRank                  // a host stops one of its ranks
	orderSpawn                     // a host starts one of its ranks
)

func comparePending(a, b pendingOrder) int { return cmp.Compare(a.id, b.id) }

// Orders returns the pending orders of a member, ascending; nil if p is not its present
// incarnation.
func (s *State) Orders(p *musterv1.ProcRef) []*musterv1.Order {
	pending := s.pending[id.SeatOf(p)]
	if len(pending) == 0 || s.Present(p) != p.GetIncarnation() {
		return nil
	}
	orders := make([]*musterv1.Order, len(pending))
	for i, d := range pending {
		orders[i] = s.order(p, d)
	}
	return orders
}

// order returns the message of a pending order.
func (s *State) order(to *musterv1.ProcRef, d pendingOrder) *musterv1.Order {
	o := &musterv1.Order{Id: d.id, Proc: to}
	w := s.worlds[d.subject.World]
	_, rec := s.lookup(d.subject)
	if d.kind == orderSpawn {
		o.What = &musterv1.Order_Spawn{Spawn: s.spawnOrder(w, rec)}
		return o
	}
	op := s.stops[d.operation]
	if d.kind == orderStopRank {
		o.What = &musterv1.Order_StopRank{StopRank: &musterv1.StopRankOrder{
			Proc: rec.ref(), SpawnedBy: rec.spawnedBy(), Operation: d.operation,
			ProcTimeoutNs: s.timeoutOf(op, op.index[d.subject], w), Reason: op.rec.Reason,
		}}
		return o
	}
	if s.IsDetached(to) {
		w = nil // it may have the name of a living world
	}
	o.What = &musterv1.Order_Stop{Stop: &musterv1.StopOrder{
		Operation: d.operation, ProcTimeoutNs: s.timeoutOf(op, op.index[d.subject], w), Reason: op.rec.Reason,
	}}
	return o
}

func (s *State) spawnOrder(w *world, rec *record) *musterv1.SpawnOrder {
	place := placeOf(w.rec, rec.rank)
	from, to := RanksOf(w.rec, place)
	n, _ := wanted(w.rec.Spec)
	devices, onlyDevices := s.devicesOf(w, place, rec.rank-from)
	return describeMpirun(w, &musterv1.SpawnOrder{
		Proc: rec.ref(), Generation: w.rec.Generation, Exec: s.programOf(w), Replica: w.rec.Replica, WorldSize: n,
		LocalRank: rec.rank - from, LocalWorldSize: to - from, Place: place, Places: PlacesOf(w.rec), Devices: devices,
		MasterAddress: w.rec.MasterAddress, MasterPort: w.rec.MasterPort, ProcTimeoutNs: w.rec.Timeouts.GetProcTimeoutNs(),
		Pass: s.passOf(w, rec), ClusterId: s.core.ClusterId, Created: w.rec.Created, Upload: s.ArchiveOf(w.rec), Environment: s.environmentOf(w.rec.Spec),
		UnixUser: w.rec.UnixUser, Unprivileged: w.rec.Unprivileged, RelaysPmi: s.follows(relaysPMI),
		Attempt: w.rec.Attempt, MaxRestarts: w.rec.Spec.GetRestart().GetMaxRestarts(), Hang: w.rec.Spec.GetHang(),
		OnlyDevices: onlyDevices, Resources: w.rec.Spec.Resources, Ulimits: w.rec.Spec.Ulimits,
		LogFile: s.logFileOf(w, rec.rank), SharesLogFile: SharesLogFile(w.rec.Spec), PlaceDevices: s.fencedDevices(w, place),
		Private: w.isPrivate(),
	})
}

// devicesOf returns the devices that a rank of a place sees, and whether it must see no others. An
// agent that cannot share them among the ranks leaves the variables alone, as it always has.
func (s *State) devicesOf(w *world, place, localRank uint32) (devices []string, only bool) {
	p, _ := w.places.Get(place)
	switch each, h := w.rec.Spec.GetExec().GetDevicesPerProc(), s.hostAt(p.Host); {
	case each > 0:
		return p.Devices[localRank*each : (localRank+1)*each], s.follows(ordersHideOtherDevices)
	case h.lacks(featureGPUs):
		return nil, false
	default:
		return p.Devices, namesGPUs(w.rec.Spec) || w.rec.SlotGpus && !h.isReserved()
	}
}

// PendingOrders returns the number of orders that have not been accepted.
func (s *State) PendingOrders() int { return s.pendingCount }

// setPending stores the pending orders of an addressee.
func (s *State) setPending(addressee id.Seat, orders []pendingOrder) {
	s.pendingCount += len(orders) - len(s.pending[addressee])
	if len(orders) == 0 {
		delete(s.pending, addressee)
		return
	}
	s.pending[addressee] = orders
}

// loadPending adds an order while a state is loaded. Records are not in the order of these numbers,
// so sortPending must follow.
func (s *State) loadPending(addressee id.Seat, d pendingOrder) {
	s.setPending(addressee, append(s.pending[addressee], d))
}

func (s *State) sortPending() {
	for _, orders := range unsorted(nil, s.pending) {
		slices.SortFunc(orders, comparePending)
	}
}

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
