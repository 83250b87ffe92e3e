package scheduler

import (
	"slices"
	"unique"

	"muster/fsm"
)

// A search for a layout (fit.go) needs two inputs: the hosts that it may use, and their room.
//
// The hosts are a choice. A choice has the open hosts of the pool that serve a world's team, and
// have the labels and features that the world asks for, and a name that it allows. Worlds that ask
// for the same share one choice. Reserved hosts are in no choice; reservedFor returns those of one
// world.
//
// The room is a view:
//
//	freeView    the room that is free at this point of the pass
//	idleView    the room if no world ran
//	freedView   the free room, and the room of the worlds that are assumed to be gone
//	unreserved  another view, without the room that reservations need
//
// A pass has only one set of worlds that are assumed to be gone. Code that adds worlds to that set
// must remove them again before the pass goes on.
//
// TestBackfill_UsesWhatTheReservationDoesNotNeed shows unreserved, and
// TestPlaces_ReservedHostsFollowTheirOrder shows reserved hosts.

// node is a host during a pass.
type node struct {
	*host
	index int      // in pass.nodes
	free  fsm.Room // without what this pass has given away, and what claims and growths keep

	// reservation is the reservation that needs the host, if any. Worlds that end after its time may
	// only use spare.
	reservation *reservation
	spare       fsm.Room
	// contested is true if a world with a reservation could use the host.
	contested bool
}

// nodeOf returns the node of a host's number; nil if the pool has not read that host yet.
func (p *pass) nodeOf(number uint32) *node {
	if int(number) >= len(p.byNumber) {
		return nil
	}
	return p.byNumber[number]
}

// feasibleHost is a host that suits a world.
type feasibleHost struct {
	*node
	value int // the host's value of the label that the world names in `same`; see valueOf
}

// choice is the hosts of the pool that suit some worlds, in the order of the hosts.
type choice struct {
	all []feasibleHost
	// withSlot has the hosts with a free slot when the pass began, and withGPU those with a free GPU
	// as well. In a full pool they are few.
	withSlot, withGPU []feasibleHost
	hasSlotGPUs       bool // on some host, each slot brings a GPU
	hasLooseGPUs      bool // some host has GPUs that its slots do not bring
	// uncontested has the hosts that no world with a reservation could use. reservations is how many
	// reservations the pass had when that list was made.
	uncontested  []feasibleHost
	reservations int
}

type choiceKey struct {
	filter unique.Handle[string]
	team   string // empty unless the team has hosts of its own

	missedDrains int
}

// choiceOf returns the hosts of the pool that suit w.
func (p *pass) choiceOf(w *world) *choice {
	if w.gang != nil {
		return p.choiceOfGang(w)
	}
	if w.onlyReserved {
		return &choice{}
	}
	key := choiceKey{filter: w.filter, missedDrains: p.missedDrains(w)}
	if p.ownsHosts[w.team] {
		key.team = w.team
	}
	if c := p.choices[key]; c != nil {
		return c
	}
	nodes := p.labelled(w)
	c := &choice{all: make([]feasibleHost, 0, len(nodes))}
	avoidsHosts := len(w.Record.Spec.GetAvoidHosts()) > 0
	value, suits := 0, false
	for i, n := range nodes {
		if i == 0 || n.signature != nodes[i-1].signature { // otherwise the last answer still applies
			text, ok := w.demand.Suits(n.Record, n.Labels)
			value, suits = p.valueOf(text), ok
		}
		isAvoided := avoidsHosts && !w.demand.AllowsHost(n.Name)
		if suits && p.isOpenTo(w, n) && !n.reserved && !isAvoided {
			c.all = append(c.all, feasibleHost{n, value})
		}
	}
	p.choices[key] = c.complete()
	return c
}

// labelled returns the nodes that have the first label which w asks for, or all nodes if it asks
// for none. It uses an index, since many worlds may each ask for a host of their own. If w runs
// only on hosts that it names, labelled returns those instead.
func (p *pass) labelled(w *world) []*node {
	if w.runsOnlyOnNamed() {
		return p.nodesNamed(w.Record.Spec.Hosts)
	}
	if len(w.demand.On) == 0 {
		return p.inOrder
	}
	label := w.demand.On[0]
	if p.byLabel[label.Key] == nil {
		p.byLabel[label.Key] = p.nodesByLabelValue(label.Key)
	}
	return p.byLabel[label.Key][label.Value]
}

func (p *pass) nodesByLabelValue(key string) map[string][]*node {
	byValue := map[string][]*node{}
	value, hasLabel := "", false
	for i, n := range p.inOrder {
		if i == 0 || n.signature != p.inOrder[i-1].signature {
			value, hasLabel = fsm.LabelValue(n.Labels, key)
		}
		if hasLabel {
			byValue[value] = append(byValue[value], n)
		}
	}
	return byValue
}

// valueOf numbers the values of labels, in the order in which the pass meets them. The empty value
// is 0.
func (p *pass) valueOf(value string) int {
	if value == "" {
		return 0
	}
	if p.values[value] == 0 {
		p.values[value] = len(p.values) + 1
	}
	return p.values[value]
}

// complete derives the other fields from c.all, and returns c.
func (c *choice) complete() *choice {
	c.uncontested = c.all
	for _, h := range c.all {
		if h.hasSlotGPUs {
			c.hasSlotGPUs = true
		} else if h.size.GPUs > 0 {
			c.hasLooseGPUs = true
		}
		if h.Free.Slots > 0 {
			c.withSlot = append(c.withSlot, h)
			if h.Free.GPUs > 0 {
				c.withGPU = append(c.withGPU, h)
			}
		}
	}
	return c
}

// withRoom returns the hosts that may have room for w at present.
func (c *choice) withRoom(w *world) []feasibleHost {
	switch {
	case w.Anew && len(w.Places) > 0: // w may use its own room again
		return c.all
	case w.demand.Each.GPUs > 0:
		return c.withGPU
	}
	return c.withSlot
}

// reservedFor returns the open hosts that are reserved for w and suit it, in their order.
func (p *pass) reservedFor(w *world) (own []feasibleHost) {
	for _, number := range w.Reserved {
		if n := p.nodeOf(number); n != nil && n.reserved {
			if h, ok := p.feasible(w, n); ok {
				own = append(own, h)
			}
		}
	}
	slices.SortFunc(own, func(a, b feasibleHost) int { return a.index - b.index })
	return own
}

// feasible reports whether a host is open and suits w.
func (p *pass) feasible(w *world, n *node) (feasibleHost, bool) {
	value, ok := w.suits(n)
	if !ok || !p.isOpenTo(w, n) {
		return feasibleHost{}, false
	}
	return feasibleHost{n, p.valueOf(value)}, true
}

// suits reports whether a host suits w and has a name that w allows. See fsm.Demand.Suits.
func (w *world) suits(n *node) (value string, ok bool) {
	value, ok = w.demand.Suits(n.Record, n.Labels)
	return value, ok && w.demand.AllowsHost(n.Name)
}

// view is the room of each host under some assumption.
type view func(*node) fsm.Room

func freeView(n *node) fsm.Room { return n.free }
func idleView(n *node) fsm.Room { return n.size }

// unreserved limits a view to the room that reservations leave to a world that ends at endNs.
func unreserved(v view, endNs int64) view {
	return func(n *node) fsm.Room {
		if n.reservation == nil || n.reservation.outlasts(endNs) {
			return v(n)
		}
		return v(n).Min(n.spare)
	}
}

// freedView is the free room, and the room of the worlds that are assumed to be gone. A host that
// has joined again with less room gets back no more than its size.
func (p *pass) freedView(n *node) fsm.Room {
	if p.freed == nil {
		return n.free
	}
	return n.free.Plus(p.freed[n.index]).Min(n.size)
}

// addFreedRoom assumes that a running world is gone, or with by = -1 takes that assumption back.
func (p *pass) addFreedRoom(w *world, by int) {
	if p.freed == nil {
		p.freed = make([]fsm.Room, len(p.nodes))
	}
	p.addRoom(p.freed, w, by)
	p.addSpare(w, by)
}

// addRoom adds the places of w to rooms, which has an element for each node. With by = -1 it
// subtracts them.
func (p *pass) addRoom(rooms []fsm.Room, w *world, by int) {
	for _, place := range w.Places {
		if n := p.nodeOf(place.Host); n != nil {
			rooms[n.index] = rooms[n.index].Plus(place.Room.Times(by))
		}
	}
}

// viewWithout makes freedView assume that the first of some running worlds are gone.
type viewWithout struct {
	p      *pass
	worlds []*world
	gone   int // how many of them are assumed to be gone
}

// setGone assumes that the first n worlds are gone, and no others. Call it with 0 at the end, since
// all such views of a pass share freedView.
func (v *viewWithout) setGone(n int) {
	for ; v.gone < n; v.gone++ {
		v.p.addFreedRoom(v.worlds[v.gone], +1)
	}
	for ; v.gone > n; v.gone-- {
		v.p.addFreedRoom(v.worlds[v.gone-1], -1)
	}
}

// findFewest finds the least n for which enough returns true when the first n worlds are gone. It
// leaves those n worlds gone. If there is no such n, it returns false and leaves all worlds gone.
func (v *viewWithout) findFewest(enough func() bool) bool {
	// Mostly few of many worlds are enough, so the range of the binary search grows from the front.
	low, high := 0, min(len(v.worlds), 16)
	v.setGone(high)
	for !enough() {
		if high == len(v.worlds) {
			return false
		}
		low, high = high+1, min(len(v.worlds), 8*high)
		v.setGone(high)
	}
	for low < high {
		v.setGone((low + high) / 2)
		if enough() {
			high = v.gone
		} else {
			low = v.gone + 1
		}
	}
	v.setGone(high)
	return true
}
