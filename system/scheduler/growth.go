package scheduler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A growth is free room that the state keeps for the next attempt of an elastic world. A pass deals
// with growths at three points:
//
//  1. Before it visits any world, it counts their room as taken (keepGrowths).
//  2. If a waiting world does not fit elsewhere, the pass withdraws the growths whose room that
//     world could use (reclaimGrowths).
//  3. If the pass has decided nothing else, it checks each growth and offers the room that is left
//     to the elastic worlds (planGrowths).
//
// A growth comes after all waiting worlds. It gets no host that a waiting world could use, and no
// room within the limits of a team that has a waiting world. A world that can never start does not
// count for this. Once the ranks of the elastic world have begun to end, a waiting world no longer
// gets the room of the growth back.
//
// See TestElastic_LeavesRoomToWaitingWorlds, TestElastic_KeepsItsRoomWhileItsRanksEnd and
// TestElastic_WorldsGrowIntoDifferentRoom.

// keepGrowths takes the room of all growths from the hosts and teams, before any world is visited.
func (p *pass) keepGrowths() {
	for _, w := range p.pool.growing {
		p.keepGrowth(w, p.growthOf(w), +1)
	}
}

// growthOf returns the hosts of the growth of w, without those that the pool lacks.
func (p *pass) growthOf(w *world) (nodes []*node) {
	for _, number := range w.Record.Growth.GetHosts() {
		if n := p.nodeOf(number); n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// keepGrowth takes the room of a place of w from each of some hosts, or with by = -1 gives it back.
func (p *pass) keepGrowth(w *world, nodes []*node, by int) {
	for _, n := range nodes {
		room := w.placeOn(n).Times(by)
		n.free = n.free.Minus(room)
		p.teamOf(w.Record.Team).allocate(w, room, never)
	}
}

// reclaimGrowths withdraws the growths whose room the waiting world w could use, so that w preempts
// no world while room is free. It reports whether there are any. The next pass then has their room.
func (p *pass) reclaimGrowths(w *world, v *verdict) (hasReclaimed bool) {
	for _, elastic := range p.pool.growing {
		if elastic.Record.Growth == nil || elastic.Record.Stop != 0 {
			continue
		}
		p.noteNeeds(w, v)
		if p.isNeeded(elastic, p.growthOf(elastic)) {
			p.setGrowth(elastic, nil)
			p.cut = true
			hasReclaimed = true
		}
	}
	return hasReclaimed
}

// needs is the room that waiting worlds could use.
type needs struct {
	hosts map[*node]bool
	teams map[*team]bool       // the teams with limits that have a waiting world
	seen  map[sizedChoice]bool // the choices whose hosts have been noted already
}

// sizedChoice is a choice of hosts, with the room that one rank needs on them.
type sizedChoice struct {
	*choice
	each fsm.Room
}

// noteNeeds adds the room that a waiting world could use to p.needs, unless it can never start.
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
	// A team at its limit keeps no hosts from others. But a world with a claim has its room in the
	// team already.
	if !w.hasClaim && t.refuses(w, w.need(), fsm.Room{}, 0) != nil {
		return
	}
	hosts := p.reservedFor(w)
	if key := (sizedChoice{v.choice, w.demand.Each}); !p.needs.seen[key] {
		p.needs.seen[key] = true
		hosts = append(hosts, v.choice.withSlot...)
	}
	for _, c := range hosts {
		if c.size.Covers(w.demand.Each) {
			p.needs.hosts[c.node] = true
		}
	}
}

// isNeeded reports whether a waiting world could use the room of further places of w on some hosts,
// either within the team's limits or on those hosts.
func (p *pass) isNeeded(w *world, nodes []*node) bool {
	if p.needs.teams[p.teamOf(w.Record.Team)] && !w.onlyReserved {
		return true
	}
	return slices.ContainsFunc(nodes, func(n *node) bool { return p.needs.hosts[n] })
}

// planGrowths gives the room that is left to elastic worlds, in the order of their priority and
// age. It waits for a pass that decides nothing else, since only such a pass sees the whole pool. A
// growth only changes if it has become invalid, or if a larger one fits.
func (p *pass) planGrowths() {
	if p.cut || len(p.commands) > 0 || len(p.pool.growing) == 0 {
		return
	}
	for _, waiting := range p.queue {
		p.noteNeeds(waiting.world, p.verdictOf(waiting.world))
	}
	for _, w := range p.pool.growing {
		growth := p.growthOf(w)
		p.keepGrowth(w, growth, -1)
		isValid := len(growth) == len(w.Record.Growth.GetHosts()) // the pool has all its hosts
		if isValid && len(growth) > 0 {
			isValid = p.mayKeepGrowth(w, growth)
		}
		best := p.bestGrowth(w)
		usable := slices.DeleteFunc(slices.Clone(growth), w.lacksImageOn)
		if !isValid || len(best) > len(usable) {
			growth = best
			p.setGrowth(w, best)
		}
		p.keepGrowth(w, growth, +1)
		if p.hasReachedBound(len(p.commands)) {
			p.cut = true
			return
		}
	}
}

// lacksImageOn reports whether a host could not get the image for the growth of w. That host stays
// in the growth and keeps trying, until another host can replace it.
func (w *world) lacksImageOn(n *node) bool {
	_, lacks := slices.BinarySearch(w.Record.Growth.GetWithoutImage(), n.Record.Number)
	return lacks
}

// mayKeepGrowth reports whether w may have a further place on each of some hosts.
func (p *pass) mayKeepGrowth(w *world, nodes []*node) bool {
	if p.sharesWrongly(w, nodes, false) {
		return false
	}
	l := w.wholeLayout(nodes)
	value := p.pastOf(w).value
	for n, need := range l.byNode(w) {
		if !p.admits(w, n, value) || !n.free.Covers(need) {
			return false
		}
	}
	mustYield := w.Record.Stop == 0 && p.isNeeded(w, nodes)
	if mustYield || !fsm.MayGrow(w.Record) {
		return false
	}
	return p.teamOf(w.Record.Team).refuses(w, l.total(w), fsm.Room{}, 0) == nil
}

// bestGrowth returns the hosts for as many further places of w as fit in the room that no waiting
// world and no reservation needs.
func (p *pass) bestGrowth(w *world) []*node {
	if !fsm.MayGrow(w.Record) || p.isNeeded(w, nil) {
		return nil
	}
	unneeded := func(n *node) fsm.Room {
		if p.needs.hosts[n] || w.lacksImageOn(n) {
			return fsm.Room{}
		}
		return n.free
	}
	places := int(fsm.PlacesOf(w.Record))
	most := min(w.mostPlaces()-places, fsm.MaxClaimed)
	q := search{w: w, hosts: p.choiceOf(w).withSlot, room: unreserved(unneeded, never)}
	return p.furtherHosts(q, places, most, func(nodes []*node) bool { return p.mayKeepGrowth(w, nodes) })
}

// setGrowth adds the command that replaces the growth of w. Without nodes it withdraws the growth.
func (p *pass) setGrowth(w *world, nodes []*node) {
	m := &musterv1.Grow{Generation: w.generation, Attempt: w.Record.Attempt, Number: p.number, Stop: w.Record.Stop}
	for _, n := range nodes {
		m.Hosts = append(m.Hosts, n.Record.Number)
	}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Grow{Grow: m}})
}

// ifGrowing returns w if it is elastic, has all its hosts, and may grow or has a growth; else nil.
// w may be nil.
func (w *world) ifGrowing() *world {
	if w == nil || w.Record.Spec.GetElastic() == nil || len(w.Vacant) > 0 {
		return nil
	}
	if fsm.MayGrow(w.Record) || w.Record.Growth != nil {
		return w
	}
	return nil
}

// growsAs reports whether two versions of a world, which may be nil, can have the same growth. If
// they cannot, the change is a reason to plan again.
func (w *world) growsAs(o *world) bool {
	w, o = w.ifGrowing(), o.ifGrowing()
	if w == nil || o == nil {
		return w == o
	}
	a, b := w.Record, o.Record
	if a.Attempt != b.Attempt || a.Stop != b.Stop || fsm.MayGrow(a) != fsm.MayGrow(b) {
		return false
	}
	return proto.Equal(a.Growth, b.Growth) && slices.Equal(w.Reserved, o.Reserved) && w.KeepsMinimum == o.KeepsMinimum
}
