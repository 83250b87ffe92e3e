package client

import (
	"errors"
	"time"
)

// A member acts on an order only while its lease is valid by its own clock. The cluster may have
// given the work to another member after that, and the order may have waited anywhere: in a socket,
// in a queue, on a disk. So the member drops all orders that it has not acted on, and opens another
// session. The leader then repeats the orders that still hold, and ends the runs that it no longer
// wants.

// errLapsed ends a session whose orders were dropped.
var errLapsed = errors.New("the lease ended before an order was carried out")

// now returns the time on the clock of leases. Unlike time.Now, it advances while the machine is
// suspended.
func (c *Client) now() time.Time { return time.Now().Add(c.suspended()) }

// Lease returns the time before which the cluster does not take the member for dead: one lease
// after the member sent its last acknowledged report. It has a monotonic clock reading. That clock
// stops while the machine is suspended, so call Lease for each decision: it subtracts that time.
func (m *Member) Lease() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lease.Add(-m.client.suspended())
}

// leaseEnd returns the end of the lease on the clock of Client.now, and whether that is still
// ahead.
func (m *Member) leaseEnd() (end time.Time, valid bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lease, m.client.now().Before(m.lease)
}

func (m *Member) hasLease() bool {
	_, valid := m.leaseEnd()
	return valid
}

// extendLease starts the lease anew at the time when an acknowledged message was sent. Orders that
// have waited through a gap in the lease do not become valid again.
func (m *Member) extendLease(sent time.Time) {
	if m.host != nil && !m.hasLease() {
		m.host.dropWaiting()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if until := sent.Add(time.Duration(m.joined.GetTimeouts().GetLeaseNs())); until.After(m.lease) {
		m.lease = until
	}
}

// mayObey reports whether the member may act on an order that the session has just received. The
// leader sends orders only after it has accepted the hello, so an order acknowledges that.
func (s *session) mayObey() bool {
	s.member.extendLease(s.helloSent)
	return s.member.hasLease()
}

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
func (h *hosting) mayStart(r *Rank) (may bool) {
	if r.waits() && !r.unconfirmed && !r.unchecked {
		r.startBy, may = h.checkLease()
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
