package scheduler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A growth is free room that the state keeps for the next attempt of an elastic world. It comes
// last: it has no host that a waiting world could use, and none of the limits of a team that has
// one. A waiting world that does not fit elsewhere gets the room back, until the ranks of the
// elastic world begin to end.

// needs is the room that waiting worlds could use.
type needs struct {
	hosts map[*node]bool
	teams map[*team]bool
	seen  map[sizedChoice]bool
}

type sizedChoice struct {
	*choice
	each fsm.Room
}

// ifGrowing returns w if it has all its hosts, and could have more or has a growth; else nil. w may
// be nil.
func (w *world) ifGrowing() *world {
	if w == nil || w.Record.Spec.GetElastic() == nil || len(w.Vacant) > 0 || !fsm.MayGrow(w.Record) && w.Record.Growth == nil {
		return nil
	}
	return w
}

// growsAs reports whether two versions of a world, which may be nil, can have the same growth.
func (w *world) growsAs(o *world) bool {
	if w, o = w.ifGrowing(), o.ifGrowing(); w == nil || o == nil {
		return w == o
	}
	a, b := w.Record, o.Record
	return a.Attempt == b.Attempt && a.Stop == b.Stop && fsm.MayGrow(a) == fsm.MayGrow(b) && proto.Equal(a.Growth, b.Growth) &&
		slices.Equal(w.Reserved, o.Reserved) && w.KeepsMinimum == o.KeepsMinimum
}

// growthOf returns the hosts of the growth of w that the pool has.
func (p *pass) growthOf(w *world) (nodes []*node) {
	for _, number := range w.Record.Growth.GetHosts() {
		if n := p.nodeOf(number); n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// keepGrowths takes the room of all growths from the hosts and teams, before any world is visited.
func (p *pass) keepGrowths() {
	for _, w := range p.pool.growing {
		p.keepGrowth(w, p.growthOf(w), +1)
	}
}

// keepGrowth takes the room of a place of w from each of some hosts, or with by = -1 gives it back.
func (p *pass) keepGrowth(w *world, nodes []*node, by int) {
	for _, n := range nodes {
		room := w.placeOn(n).Times(by)
		n.free = n.free.Minus(room)
		p.teamOf(w.Record.Team).take(w, room, never)
	}
}

// noteNeeds notes the room that a waiting world could use, unless it can never start.
func (p *pass) noteNeeds(w *world, v *verdict) {
	if p.needs.hosts == nil {
		p.needs = needs{hosts: map[*node]bool{}, teams: map[*team]bool{}, seen: map[sizedChoice]bool{}}
	}
	t := v.team
	if !w.hasProgram || w.exceeds(t.limits, fsm.Holding{}, w.need()) != (fsm.Limit{}) || !p.everFits(w, v) {
		return
	}
	if t.limits != nil && !w.onlyReserved {
		p.needs.teams[t] = true
	}
	if !w.hasClaim && t.refuses(w, w.need(), fsm.Room{}, 0) != nil { // a team at its limit keeps no hosts from others
		return
	}
	hosts := p.reservedFor(w)
	if key := (sizedChoice{v.choice, w.demand.Each}); !p.needs.seen[key] {
		hosts, p.needs.seen[key] = append(hosts, v.choice.withSlot...), true
	}
	for _, c := range hosts {
		if c.size.Covers(w.demand.Each) {
			p.needs.hosts[c.node] = true
		}
	}
}

// isNeeded reports whether a waiting world could use the room of further places of w on some hosts.
func (p *pass) isNeeded(w *world, nodes []*node) bool {
	return p.needs.teams[p.teamOf(w.Record.Team)] && !w.onlyReserved ||
		slices.ContainsFunc(nodes, func(n *node) bool { return p.needs.hosts[n] })
}

// reclaimGrowths withdraws the growths whose room a waiting world could use, so that it preempts no
// world while room is free. It reports whether there are any; the next pass then has their room.
func (p *pass) reclaimGrowths(w *world, v *verdict) (any bool) {
	for _, elastic := range p.pool.growing {
		if elastic.Record.Growth == nil || elastic.Record.Stop != 0 {
			continue
		}
		if p.noteNeeds(w, v); p.isNeeded(elastic, p.growthOf(elastic)) {
			p.setGrowth(elastic, nil)
			p.cut, any = true, true
		}
	}
	return any
}

// grow gives the room that is left to elastic worlds, in the order of their priority and age. It
// waits for a pass that decides nothing else, since only that knows the whole pool.
func (p *pass) grow() {
	if p.cut || len(p.commands) > 0 || len(p.pool.growing) == 0 {
		return
	}
	for _, waiting := range p.queue {
		p.noteNeeds(waiting.world, p.verdictOf(waiting.world))
	}
	for _, w := range p.pool.growing {
		have := p.growthOf(w)
		p.keepGrowth(w, have, -1)
		isValid := len(have) == len(w.Record.Growth.GetHosts()) && (len(have) == 0 || p.mayKeep(w, have))
		if best := p.bestGrowth(w); !isValid || len(best) > len(have) {
			have = best
			p.setGrowth(w, best)
		}
		p.keepGrowth(w, have, +1)
		if p.cut = len(p.commands) >= maxPlaced || len(p.commands) > 0 && p.visited > maxVisited; p.cut {
			return
		}
	}
}

// mayKeep reports whether w may still have a further place on each of some hosts.
func (p *pass) mayKeep(w *world, nodes []*node) bool {
	if p.sharesWrongly(w, nodes, false) {
		return false
	}
	l, value := w.wholeLayout(nodes), p.pastOf(w).value
	for n, need := range l.byNode(w) {
		if !p.admits(w, n, value) || !n.free.Covers(need) {
			return false
		}
	}
	isYielded := w.Record.Stop == 0 && p.isNeeded(w, nodes)
	return fsm.MayGrow(w.Record) && !isYielded && p.teamOf(w.Record.Team).refuses(w, l.total(w), fsm.Room{}, 0) == nil
}

// bestGrowth returns the hosts for as many further places of w as there is spare room for.
func (p *pass) bestGrowth(w *world) []*node {
	if !fsm.MayGrow(w.Record) || p.isNeeded(w, nil) {
		return nil
	}
	spare := func(n *node) fsm.Room {
		if p.needs.hosts[n] {
			return fsm.Room{}
		}
		return n.free
	}
	places := int(fsm.PlacesOf(w.Record))
	most := min(w.mostPlaces()-places, fsm.MaxClaimed)
	q := search{w: w, hosts: p.choiceOf(w).withSlot, room: unreserved(spare, never)}
	return p.further(q, places, most, func(nodes []*node) bool { return p.mayKeep(w, nodes) })
}

func (p *pass) setGrowth(w *world, nodes []*node) {
	m := &musterv1.Grow{Generation: w.generation, Attempt: w.Record.Attempt, Number: p.number, Stop: w.Record.Stop}
	for _, n := range nodes {
		m.Hosts = append(m.Hosts, n.Record.Number)
	}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Grow{Grow: m}})
}
