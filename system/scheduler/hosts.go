package scheduler

import (
	"slices"
	"unique"

	"muster/fsm"
)

// node is a host during a pass.
type node struct {
	*host
	index int
	free  fsm.Room // less what this pass has given away, and what is claimed

	// kept is the reservation that needs the host, if any. Worlds that end after it may use spare.
	kept  *reservation
	spare fsm.Room
	// contested is true if a world with a reservation could use the host.
	contested bool
}

// view is the room of each host under some assumption.
type view func(*node) fsm.Room

func freeView(n *node) fsm.Room { return n.free }
func idleView(n *node) fsm.Room { return n.size }

// unreserved limits a view to what a world may use that ends at a time.
func unreserved(v view, endNs int64) view {
	return func(n *node) fsm.Room {
		if n.kept == nil || n.kept.outlasts(endNs) {
			return v(n)
		}
		return v(n).Min(n.spare)
	}
}

// without is the free room, and that of some running worlds.
type without struct {
	p      *pass
	worlds []*world
	gone   int // the first of those worlds
}

// leave adds the room of a world to the view, or with by = -1 takes it back.
func (p *pass) leave(w *world, by int) {
	if p.freed == nil {
		p.freed = make([]fsm.Room, len(p.nodes))
	}
	p.addRoom(p.freed, w, by)
	p.addSpare(w, by)
}

// addRoom adds the places of a world to a room for each node.
func (p *pass) addRoom(rooms []fsm.Room, w *world, by int) {
	for _, place := range w.Places {
		if n := p.nodeOf(place.Host); n != nil {
			rooms[n.index] = rooms[n.index].Plus(place.Room.Times(by))
		}
	}
}

// freedView is the free room, and that of the worlds that have left. A host that has joined again
// with less gets back no more than it has.
func (p *pass) freedView(n *node) fsm.Room {
	if p.freed == nil {
		return n.free
	}
	return n.free.Plus(p.freed[n.index]).Min(n.size)
}

// set lets the first n worlds leave, and no others. Set 0 at the end, since all such views of a
// pass are one.
func (v *without) set(n int) {
	for ; v.gone < n; v.gone++ {
		v.p.leave(v.worlds[v.gone], +1)
	}
	for ; v.gone > n; v.gone-- {
		v.p.leave(v.worlds[v.gone-1], -1)
	}
}

// fewest lets as few of the first worlds leave as make enough true. It reports whether all would.
// Mostly that takes few of many, so it searches from the front.
func (v *without) fewest(enough func() bool) bool {
	low, high := 0, min(len(v.worlds), 16)
	for v.set(high); !enough(); v.set(high) {
		if high == len(v.worlds) {
			return false
		}
		low, high = high+1, min(len(v.worlds), 8*high)
	}
	for low < high {
		if v.set((low + high) / 2); enough() {
			high = v.gone
		} else {
			low = v.gone + 1
		}
	}
	v.set(high)
	return true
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
	value int // stands for the value of its label `same`
}

// choice is the hosts of the pool that suit some worlds. Full pools have few with room.
type choice struct {
	all               []feasibleHost
	withSlot, withGPU []feasibleHost // when the pass began
	hasSlotGPUs       bool           // a slot brings a GPU on one of them
	hasLooseGPUs      bool           // one of them has GPUs that its slots do not bring
	// uncontested are those that no world with a reservation could use, when there were so many.
	uncontested  []feasibleHost
	reservations int
}

type choiceKey struct {
	filter unique.Handle[string]
	team   string // empty unless it has hosts of its own
}

// choiceOf returns the hosts of the pool that suit w.
func (p *pass) choiceOf(w *world) *choice {
	if w.gang != nil {
		return p.choiceOfGang(w)
	}
	if w.onlyReserved {
		return &choice{}
	}
	key := choiceKey{filter: w.filter}
	if p.ownsHosts[w.team] {
		key.team = w.team
	}
	if c := p.choices[key]; c != nil {
		return c
	}
	nodes := p.labelled(w)
	c := &choice{all: make([]feasibleHost, 0, len(nodes))}
	value, suits := 0, false
	for i, n := range nodes {
		if i == 0 || n.look != nodes[i-1].look {
			text, ok := w.demand.Suits(n.Record, n.Labels)
			value, suits = p.valueOf(text), ok
		}
		if suits && n.Open && !n.reserved {
			c.all = append(c.all, feasibleHost{n, value})
		}
	}
	p.choices[key] = c.complete()
	return c
}

// complete derives the other fields from all, and returns c.
func (c *choice) complete() *choice {
	c.uncontested = c.all
	for _, one := range c.all {
		c.hasSlotGPUs, c.hasLooseGPUs = c.hasSlotGPUs || one.hasSlotGPUs, c.hasLooseGPUs || !one.hasSlotGPUs && one.size.GPUs > 0
		if one.Free.Slots > 0 {
			if c.withSlot = append(c.withSlot, one); one.Free.GPUs > 0 {
				c.withGPU = append(c.withGPU, one)
			}
		}
	}
	return c
}

// withRoom returns the hosts that may have room for w now.
func (c *choice) withRoom(w *world) []feasibleHost {
	switch {
	case w.Anew && len(w.Places) > 0: // it may use its own room again
		return c.all
	case w.demand.Each.GPUs > 0:
		return c.withGPU
	}
	return c.withSlot
}

// feasible reports whether a host takes work and suits w.
func (p *pass) feasible(w *world, n *node) (feasibleHost, bool) {
	value, ok := w.demand.Suits(n.Record, n.Labels)
	if !ok || !n.Open {
		return feasibleHost{}, false
	}
	return feasibleHost{n, p.valueOf(value)}, true
}

// valueOf numbers the values of labels. The empty one is 0.
func (p *pass) valueOf(value string) int {
	if value == "" {
		return 0
	}
	if p.values[value] == 0 {
		p.values[value] = len(p.values) + 1
	}
	return p.values[value]
}

// labelled returns the nodes that have the first label which w asks for, or all. Many worlds may
// each ask for a host of their own.
func (p *pass) labelled(w *world) []*node {
	if len(w.demand.On) == 0 {
		return p.inOrder
	}
	label := w.demand.On[0]
	if p.byLabel[label.Key] == nil {
		byValue := map[string][]*node{}
		value, has := "", false
		for i, n := range p.inOrder {
			if i == 0 || n.look != p.inOrder[i-1].look {
				value, has = fsm.LabelValue(n.Labels, label.Key)
			}
			if has {
				byValue[value] = append(byValue[value], n)
			}
		}
		p.byLabel[label.Key] = byValue
	}
	return p.byLabel[label.Key][label.Value]
}

// reservedFor returns the hosts that are reserved for w and suit it, in their order.
func (p *pass) reservedFor(w *world) (own []feasibleHost) {
	for _, number := range w.Reserved {
		if n := p.nodeOf(number); n != nil && n.reserved {
			if one, ok := p.feasible(w, n); ok {
				own = append(own, one)
			}
		}
	}
	slices.SortFunc(own, func(a, b feasibleHost) int { return a.index - b.index })
	return own
}
