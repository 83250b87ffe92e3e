package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The layout of a gang has a part for each member. A member should get the layout that it would
// choose alone, but that may leave too little for the others. So fitGang takes these steps, and
// stops when all members have a part:
//
//  1. The members choose their best layouts in turn, the hardest to fit first (chooseInTurn).
//  2. If a member does not fit, the room that is left is divided among it and the later members
//     (gang_divide.go).
//  3. Steps 1 and 2 are repeated once, and the group that has not fitted chooses first.
//  4. All room is divided among all members, so that only the room decides.
//
// Tests: TestGang_MembersLeaveRoomForEachOther, TestGang_TakesHostsThatAreReservedForAMember,
// TestGangs_RunIfTheyCouldEverFit.

// part is the layout of one member of a gang.
type part struct {
	w *world
	*layout
}

// fitGang returns a layout for all members; nil if it finds none.
func (p *pass) fitGang(q search) *layout {
	groups := q.w.gang.groups
	for range 2 {
		parts, rest, left := p.chooseInTurn(q, groups)
		if len(rest) == 0 {
			return layoutOf(parts)
		}
		others := p.partsIn(p.divide(left, rest))
		if others != nil {
			return layoutOf(append(parts, others...))
		}
		groups = toFront(groups, len(groups)-len(rest))
	}
	return layoutOf(p.partsIn(p.divide(q, q.w.gang.groups)))
}

// toFront returns a copy of a list in which the item at an index is moved to the front.
func toFront[T any](list []T, i int) []T { return slices.Concat(list[i:i+1], list[:i], list[i+1:]) }

// maxGangVisits bounds the hosts that the members of a gang compare for their best layouts.
const maxGangVisits = 500_000

// chooseInTurn gives members their best layouts until one does not fit, or maxGangVisits is
// reached. It returns those parts, the other members, and a search in the room that is left.
func (p *pass) chooseInTurn(q search, groups []group) (parts []part, rest []group, left search) {
	maxVisits := p.visited + maxGangVisits
	taken := make([]fsm.Room, len(p.nodes))
	left = q
	left.room = func(n *node) fsm.Room { return q.room(n).Minus(taken[n.index]) }
	// The loop notes the ports of layouts that may not be used, so that cache must be built again.
	defer func() { p.ports = nil }()
	isOffered := p.markHosts(q.hosts)
	for i, members := range groups {
		own := p.searchFor(members[0], left, isOffered)
		for j, m := range members {
			own.w = m
			var l *layout
			if p.visited < maxVisits {
				l = p.fit(own, m.request())
			}
			if l == nil {
				return parts, append([]group{members[j:]}, groups[i+1:]...), left
			}
			l.eachPlace(m, func(n *node, r fsm.Room) { taken[n.index] = taken[n.index].Plus(r) })
			p.notePort(m.asRunning(l, p.nowNs))
			parts = append(parts, part{m, l})
		}
	}
	return parts, nil, left
}

// markHosts returns for the index of each node whether it is among some hosts.
func (p *pass) markHosts(hosts []feasibleHost) []bool {
	marks := make([]bool, len(p.nodes))
	for _, c := range hosts {
		marks[c.index] = true
	}
	return marks
}

// searchFor narrows the search of a gang to one member, and to the hosts with room for one of its
// ranks. isOffered marks the hosts of q.
func (p *pass) searchFor(m *world, q search, isOffered []bool) search {
	q.w = m
	q.hosts = nil
	choice := p.choiceOf(m)
	if m.isWhole {
		choice = p.withinLimits(m, choice)
	}
	for _, c := range choice.all {
		if isOffered[c.index] && q.room(c.node).Covers(m.eachOn(c.node)) {
			q.hosts = append(q.hosts, c)
		}
	}
	return q
}

// partsIn returns the layout of each member within its share; nil unless all members have one.
func (p *pass) partsIn(d *division) (parts []part) {
	if !d.fits {
		return nil
	}
	for _, s := range d.shares {
		l := p.fitInShare(s)
		if l == nil {
			return nil
		}
		parts = append(parts, part{s.w, l})
	}
	return parts
}

// fitInShare returns the layout of a member in a view that has only the room of its share; nil if
// there is none. The division has applied the restraints already.
func (p *pass) fitInShare(s share) *layout {
	rooms := map[*node]fsm.Room{}
	q := search{w: s.w, room: func(n *node) fsm.Room { return rooms[n] }, restraints: unrestrained}
	for _, one := range s.portions {
		// A search adds the hosts that are reserved for its world by itself.
		if _, isListed := rooms[one.node]; !isListed && !one.reserved {
			q.hosts = append(q.hosts, one.feasibleHost)
			// ranksIn subtracts the closed slots, so the view must have them in addition.
			rooms[one.node] = fsm.Room{Slots: s.w.demand.ClosedSlots(fsm.Room{}, one.Allowance)}
		}
		rooms[one.node] = rooms[one.node].Plus(s.w.eachOn(one.node).Times(one.ranks))
		if s.w.isWhole {
			rooms[one.node] = one.size
		}
	}
	slices.SortFunc(q.hosts, func(a, b feasibleHost) int { return a.index - b.index })
	return p.fit(q, s.w.request())
}

// maxGangPlaces bounds the places of a gang, so that its command fits in an entry.
const maxGangPlaces = 1 << 15

// layoutOf returns the layout of a gang with some parts; nil if it has no places, or too many.
func layoutOf(parts []part) *layout {
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.w.generation, b.w.generation) })
	l := &layout{request: request{anew: true}, parts: parts}
	for _, part := range parts {
		l.nodes = append(l.nodes, part.nodes...)
	}
	if len(l.nodes) == 0 || len(l.nodes) > maxGangPlaces {
		return nil
	}
	return l
}

// partsOf returns the parts of a layout of w. There is one part unless w is a gang.
func (l *layout) partsOf(w *world) []part {
	if w.gang == nil {
		return []part{{w, l}}
	}
	return l.parts
}

// totalOf returns the room of some parts that counts toward the limits of their team.
func totalOf(parts []part) (sum fsm.Room) {
	for _, part := range parts {
		if !part.w.onlyReserved {
			sum = sum.Plus(part.total(part.w))
		}
	}
	return sum
}

// messages returns a Place for each part.
func (p *pass) messages(parts []part) (places []*musterv1.Place) {
	for _, part := range parts {
		places = append(places, p.placeMessage(part.w, part.layout))
	}
	return places
}
