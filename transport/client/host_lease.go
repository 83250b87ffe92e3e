package client

import "time"

// This file drops the orders of a host whose lease has ended. lease.go explains why.

// dropWaiting calls dropOrders if an order waits to be carried out.
func (h *hosting) dropWaiting() {
	h.mu.Lock()
	defer h.mu.Unlock()
	waiting := h.queued > h.member.highestOrder()
	for _, r := range h.runs {
		waiting = waiting || r.waits() && !r.unconfirmed
	}
	if waiting {
		h.dropOrders()
	}
}

// dropOrders begins the next round. It drops the orders that were not accepted, and holds back the
// accepted ones that were not started. h.mu must be held.
func (h *hosting) dropOrders() {
	h.round++
	h.queued = h.member.highestOrder()
	for _, r := range h.runs {
		r.unconfirmed = r.waits()
	}
	h.poke()
}

// currentRound returns the round that a hello belongs to if it is composed after the call.
func (h *hosting) currentRound() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.round
}

// checkLease returns the end of the lease. If that has passed, it calls dropOrders. h.mu must be
// held.
func (h *hosting) checkLease() (end time.Time, valid bool) {
	if end, valid = h.member.leaseEnd(); !valid {
		h.dropOrders()
	}
	return end, valid
}

// mayStart reports whether a run that waits may start now, and sets its deadline. h.mu must be
// held.
//
// The time that an order has spent in the queue counts, even if the lease was renewed meanwhile.
// Otherwise a hanging disk could delay a start by two leases.
func (h *hosting) mayStart(r *Rank) (may bool) {
	if !r.waits() || r.unconfirmed || r.unchecked || r.awaitsRelease() {
		return false
	}
	r.startBy, may = h.checkLease()
	if h.member.client.now().Before(r.orderLease) {
		r.startBy = r.orderLease
	}
	return may
}

// StartWithin returns the time that is left to start the program after HostHandler.Spawn was
// called. After that, another host may have the rank. A handler that may be delayed checks this
// just before the start, and calls Postpone if no time is left.
func (r *Rank) StartWithin() time.Duration {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	return r.startBy.Sub(r.host.member.client.now())
}

// Postpone reports that the program was not started within StartWithin. HostHandler.Spawn is called
// again if the cluster still wants the rank. It does not block.
func (r *Rank) Postpone() {
	h := r.host
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.stopping {
		h.exited(r, neverStarted())
		return
	}
	r.spawned = false
	h.dropOrders()
}
