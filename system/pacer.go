package system

import (
	"context"
	"maps"
	"sync"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The pacer bounds the orders that are on their way to hosts.
//
// Each order comes back as answers that need the log. A million orders at once would fill its
// queue, and the heartbeat of a host would wait in its stream behind its answers. Thousands of busy
// goroutines would also starve Raft.
//
// Orders are in flight until their host confirms them, and a host is held while a window is full.
// Starts and stops have separate windows, so that a stop waits only for other stops. Owners
// take turns, so a small job does not wait for all of another user's. A host always gets all its
// orders together, since it confirms only the highest.
//
// A held order is not late: see pacer_delays.go.

const (
	// orderWindow is the size of each window. Held orders enter it in steps of releaseStep.
	orderWindow, releaseStep = 2048, 512
	// flightTimeoutNs frees the window of orders whose host is dead, or fetches an upload first.
	flightTimeoutNs = int64(time.Second)
)

// pacer is safe for concurrent use. Its lock is taken with the state's read lock held.
type pacer struct {
	wake chan struct{} // capacity 1

	mu               sync.Mutex
	starts, stops    orderLane
	held             map[id.Member]*delivery
	released         map[id.Member]bool // their next delivery needs no room
	delays           map[delayKey]*delay
	inheritedUntilNs int64 // see inherit
}

// delivery is some orders for one host.
type delivery struct {
	host    *musterv1.ProcRef
	lane    *orderLane
	owner   string
	orders  int
	highest uint64
	delays  map[delayKey]fsm.OrderSummary // the oldest order of each
	sentNs  int64
}

// orderLane is a window, and the deliveries that wait for it.
type orderLane struct {
	flights  map[id.Member]*delivery
	inFlight int      // orders
	owners   []string // the keys of waiting, the next one first
	waiting  map[string][]*delivery
}

func newPacer() *pacer {
	newLane := func() orderLane {
		return orderLane{flights: map[id.Member]*delivery{}, waiting: map[string][]*delivery{}}
	}
	return &pacer{
		wake: make(chan struct{}, 1), starts: newLane(), stops: newLane(),
		held: map[id.Member]*delivery{}, released: map[id.Member]bool{}, delays: map[delayKey]*delay{},
	}
}

// admit reports whether a host may get its orders now. If not, release returns it later.
func (p *pacer) admit(s *fsm.State, host *musterv1.ProcRef, isAttached bool, nowNs int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	member := id.MemberOf(host)
	if p.released[member] || !isAttached { // without a session, the orders are dropped
		delete(p.released, member)
		return true
	}
	d := p.unsent(s, host)
	earlier := p.held[member]
	if earlier != nil {
		p.countHold(earlier, -1, nowNs)
		delete(p.held, member)
	}
	switch {
	case d.orders == 0:
		return true
	case earlier != nil && earlier.lane == d.lane:
		hasNewOwner := earlier.owner != d.owner
		*earlier = *d // it keeps its place
		d = earlier
		if hasNewOwner {
			d.lane.push(d) // and gets another, which may come sooner
		}
	case len(d.lane.owners) == 0 && d.lane.hasRoom(s, nowNs):
		d.lane.send(s, d, nowNs)
		p.forgetEarlierAttempts(d)
		if nowNs < p.inheritedUntilNs {
			p.countHold(d, 0, nowNs)
		}
		return true
	default:
		d.lane.push(d)
	}
	p.held[member] = d
	p.forgetEarlierAttempts(d)
	p.countHold(d, +1, nowNs)
	select {
	case p.wake <- struct{}{}:
	default:
	}
	return false
}

// unsent describes the pending orders of a host that are not in flight.
func (p *pacer) unsent(s *fsm.State, host *musterv1.ProcRef) *delivery {
	d := &delivery{host: host, lane: &p.starts, delays: map[delayKey]fsm.OrderSummary{}}
	sent := max(p.starts.highestInFlight(host), p.stops.highestInFlight(host))
	for order := range s.OrderSummaries(host) {
		if order.ID <= sent {
			continue
		}
		d.orders++
		d.highest, d.owner = order.ID, order.World.GetOwner()
		if order.Operation != 0 {
			d.lane = &p.stops
		}
		d.addDeadlines(order)
	}
	return d
}

// release returns the held hosts for which there is room now, and whether others remain.
func (p *pacer) release(s *fsm.State, nowNs int64) (hosts []*musterv1.ProcRef, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, lane := range []*orderLane{&p.stops, &p.starts} {
		lane.settle(s, nowNs)
		limit := min(lane.inFlight+releaseStep, orderWindow)
		for len(lane.owners) > 0 && lane.inFlight < limit {
			d := lane.pop()
			member := id.MemberOf(d.host)
			if p.held[member] != d { // it was released from another place, or has changed lanes
				continue
			}
			delete(p.held, member)
			p.released[member] = true
			p.countHold(d, -1, nowNs)
			lane.send(s, d, nowNs)
			hosts = append(hosts, d.host)
		}
		more = more || len(lane.owners) > 0
	}
	if !more {
		maps.DeleteFunc(p.delays, func(_ delayKey, d *delay) bool { return nowNs-d.changedNs > delayRetentionNs })
	}
	return hosts, more
}

// releaseOrders delivers held orders until ctx ends.
func (l *leadership) releaseOrders(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.pacer.wake:
		}
		for more := true; more && awaitSlack(ctx); {
			var hosts []*musterv1.ProcRef
			nowNs := l.clock.NowNs()
			l.state.Read(func(s *fsm.State) { hosts, more = l.pacer.release(s, nowNs) })
			l.orders.Add(hosts...)
		}
	}
}

// Windows.

func (l *orderLane) hasRoom(s *fsm.State, nowNs int64) bool {
	if l.inFlight >= orderWindow {
		l.settle(s, nowNs)
	}
	return l.inFlight < orderWindow
}

// settle ends the flights that are confirmed, cancelled or too old.
func (l *orderLane) settle(s *fsm.State, nowNs int64) {
	for member, d := range l.flights {
		if !d.isInFlight(s, nowNs) {
			l.inFlight -= d.orders
			delete(l.flights, member)
		}
	}
}

func (d *delivery) isInFlight(s *fsm.State, nowNs int64) bool {
	for oldest := range s.OrderSummaries(d.host) {
		return oldest.ID <= d.highest && nowNs-d.sentNs <= flightTimeoutNs
	}
	return false
}

// send begins a flight, which includes the host's earlier orders that are still in flight.
func (l *orderLane) send(s *fsm.State, d *delivery, nowNs int64) {
	member := id.MemberOf(d.host)
	if earlier := l.flights[member]; earlier != nil {
		l.inFlight -= earlier.orders
		if earlier.isInFlight(s, nowNs) {
			d.orders += earlier.orders
		}
	}
	d.sentNs = nowNs
	l.flights[member] = d
	l.inFlight += d.orders
}

func (l *orderLane) highestInFlight(host *musterv1.ProcRef) uint64 {
	if d := l.flights[id.MemberOf(host)]; d != nil {
		return d.highest
	}
	return 0
}

func (l *orderLane) push(d *delivery) {
	if len(l.waiting[d.owner]) == 0 {
		l.owners = append(l.owners, d.owner)
	}
	l.waiting[d.owner] = append(l.waiting[d.owner], d)
}

// pop returns the oldest delivery of the next owner.
func (l *orderLane) pop() *delivery {
	owner := l.owners[0]
	queue := l.waiting[owner]
	l.owners = l.owners[1:]
	delete(l.waiting, owner)
	if len(queue) > 1 {
		l.owners = append(l.owners, owner)
		l.waiting[owner] = queue[1:]
	}
	return queue[0]
}
