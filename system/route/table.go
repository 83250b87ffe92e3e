// Package route sends members the addresses of the workers that they are interested in.
//
// A member becomes interested in a worker when it posts to it or asks for its address. The Table
// keeps the interests of all connected members and the location that each of them was last sent.
// It belongs to one leadership term: clients repeat their interests to the next leader. The
// number of interests is bounded. When there is no room, the member with the most gives some up.
package route

import (
	"context"
	"sync"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxInterests bounds the interests of one member, maxAll those of all members.
	maxInterests = 1 << 14
	maxAll       = 1 << 20
	// maxMoved bounds the queue of moved workers. Beyond it, Run checks all interests.
	maxMoved = 1 << 16
)

// location is what a member was last sent about a worker.
type location struct {
	incarnation uint64
	address     string
}

func locationOf(l *musterv1.Located) location {
	return location{l.GetProc().GetIncarnation(), l.GetAddress()}
}

// Table holds the interests of members. Moved may be called with the state's lock held; the other
// methods read the state. Safe for concurrent use.
type Table struct {
	locate func(member, worker *musterv1.ProcRef) *musterv1.Located
	send   func(*musterv1.AddressUpdate)
	wake   chan struct{} // capacity 1

	mu        sync.Mutex
	interests map[id.Member]map[id.Seat]location
	byWorker  map[id.Seat]map[id.Member]struct{} // the inverse
	count     int
	capacity  int // in interests: maxAll

	movedMu  sync.Mutex
	moved    []id.Seat
	worlds   map[string]bool // worlds that moved as a whole
	overflow bool            // moved was full
}

// NewTable returns an empty Table. locate reads the state. send sends an update to its member and
// does not block.
func NewTable(locate func(member, worker *musterv1.ProcRef) *musterv1.Located, send func(*musterv1.AddressUpdate)) *Table {
	return &Table{
		locate: locate, send: send, wake: make(chan struct{}, 1), capacity: maxAll,
		interests: map[id.Member]map[id.Seat]location{}, byWorker: map[id.Seat]map[id.Member]struct{}{}, worlds: map[string]bool{},
	}
}

// Add makes a member interested in a worker and sends it the worker's address. It does nothing if
// the member is interested already or has too many interests.
func (t *Table) Add(member, worker *musterv1.ProcRef) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, w := id.MemberOf(member), id.SeatOf(worker)
	if _, ok := t.interests[m][w]; !ok && t.set(m, w, location{}) {
		t.refresh(m, w)
	}
}

// Update applies the changes that a member reports. It sends the requested addresses, and those
// that differ from the ones that the member knows.
func (t *Table) Update(i *musterv1.Interest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := id.MemberOf(i.GetMember())
	for _, f := range i.GetForget() {
		t.remove(m, id.SeatOf(f))
	}
	for _, known := range i.GetKnown() {
		w := id.SeatOf(known.GetProc())
		if t.set(m, w, locationOf(known)) {
			t.refresh(m, w)
		} else {
			t.refuse(m, w)
		}
	}
	for _, asked := range i.GetAsk() {
		w := id.SeatOf(asked)
		if t.set(m, w, location{}) {
			t.update(m, w, t.locateFor(m, w))
		} else {
			t.refuse(m, w)
		}
	}
}

// Remove removes all interests of members.
func (t *Table) Remove(members []*musterv1.HelloMember) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, hm := range members {
		m := id.MemberOf(hm.GetProc())
		for w := range t.interests[m] {
			t.remove(m, w)
		}
	}
}

// Len returns the number of interests.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// set stores an interest and what the member knows. It returns false if there are too many
// interests. It is called with mu held, like all methods below up to Moved.
func (t *Table) set(m id.Member, w id.Seat, known location) bool {
	if _, ok := t.interests[m][w]; !ok {
		if len(t.interests[m]) >= maxInterests || t.count >= t.capacity && !t.evictFor(m) {
			return false
		}
		t.count++
	}
	if t.interests[m] == nil {
		t.interests[m] = map[id.Seat]location{}
	}
	if t.byWorker[w] == nil {
		t.byWorker[w] = map[id.Member]struct{}{}
	}
	t.interests[m][w], t.byWorker[w][m] = known, struct{}{}
	return true
}

// evictFor removes interests of the member that has the most: half of its surplus over m. It
// returns false if there is none.
func (t *Table) evictFor(m id.Member) bool {
	greedy := m
	for other, interests := range t.interests {
		if len(interests) > len(t.interests[greedy]) {
			greedy = other
		}
	}
	surplus := (len(t.interests[greedy]) - len(t.interests[m])) / 2
	for w := range t.interests[greedy] {
		if surplus == 0 {
			break
		}
		surplus--
		t.remove(greedy, w)
		t.refuse(greedy, w)
	}
	return t.count < t.capacity
}

func (t *Table) remove(m id.Member, w id.Seat) {
	if _, ok := t.interests[m][w]; !ok {
		return
	}
	t.count--
	delete(t.interests[m], w)
	delete(t.byWorker[w], m)
	if len(t.interests[m]) == 0 {
		delete(t.interests, m)
	}
	if len(t.byWorker[w]) == 0 {
		delete(t.byWorker, w)
	}
}

// refresh sends m the location of w if it has changed. It ignores a new incarnation if w has no
// address, as before. The lock is held from reading to sending, which keeps updates in order.
func (t *Table) refresh(m id.Member, w id.Seat) {
	now, known := t.locateFor(m, w), t.interests[m][w]
	switch {
	case now.GetAddress() == "" && known.address == "":
		t.interests[m][w] = locationOf(now)
	case locationOf(now) != known:
		t.update(m, w, now)
	}
}

// locateFor returns the location of w. A simulated address depends on the member that uses it.
func (t *Table) locateFor(m id.Member, w id.Seat) *musterv1.Located {
	to, from := t.locate(m.Ref(), w.Ref(0)), t.locate(m.Ref(), m.Seat.Ref(0))
	address := id.Address(to.GetAddress()).SeenFrom(id.Address(from.GetAddress()))
	return &musterv1.Located{Proc: to.GetProc(), Address: string(address)}
}

func (t *Table) update(m id.Member, w id.Seat, now *musterv1.Located) {
	t.interests[m][w] = locationOf(now)
	t.send(&musterv1.AddressUpdate{Member: m.Ref(), Located: now})
}

func (t *Table) refuse(m id.Member, w id.Seat) {
	t.send(&musterv1.AddressUpdate{Member: m.Ref(), Located: &musterv1.Located{Proc: w.Ref(0)}, Refused: true})
}

// Moved queues workers whose location may have changed, and worlds in which that holds for all
// workers.
func (t *Table) Moved(workers []*musterv1.ProcRef, worlds []string) {
	if len(workers)+len(worlds) == 0 {
		return
	}
	t.movedMu.Lock()
	for _, p := range workers {
		if len(t.moved) == maxMoved {
			t.overflow = true
			break
		}
		t.moved = append(t.moved, id.SeatOf(p))
	}
	for _, w := range worlds {
		t.worlds[w] = true
	}
	t.movedMu.Unlock()
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Run sends the new locations of moved workers until ctx ends.
func (t *Table) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.wake:
		}
		t.movedMu.Lock()
		moved, worlds, overflow := t.moved, t.worlds, t.overflow
		t.moved, t.worlds, t.overflow = nil, map[string]bool{}, false
		t.movedMu.Unlock()
		if overflow || len(worlds) > 0 {
			moved = append(moved, t.workers(worlds, overflow)...)
		}
		for _, w := range moved {
			t.refreshAll(w)
		}
	}
}

// workers returns the workers of some or all worlds in which a member is interested.
func (t *Table) workers(worlds map[string]bool, all bool) []id.Seat {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []id.Seat
	for w := range t.byWorker {
		if all || worlds[w.World] {
			out = append(out, w)
		}
	}
	return out
}

// refreshAll sends the location of a worker to all interested members.
func (t *Table) refreshAll(w id.Seat) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for m := range t.byWorker[w] {
		t.refresh(m, w)
	}
}
