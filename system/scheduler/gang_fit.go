package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxGangPlaces bounds the places of a gang, so that its command fits in an entry.
	maxGangPlaces = 1 << 15
	// maxGangVisits bounds the hosts that the members of a gang compare for their best layouts.
	maxGangVisits = 500_000
)

// part is the layout of one member of a gang.
type part struct {
	w *world
	*layout
}

// layoutOf returns the layout of a gang; nil if it has no places, or too many.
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

// partsOf returns the parts of a layout of w. There is one unless w is a gang.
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

func (p *pass) messages(parts []part) (places []*musterv1.Place) {
	for _, part := range parts {
		places = append(places, p.message(part.w, part.layout))
	}
	return places
}

// fitGang returns a layout for all members; nil if it finds none. The hardest members choose first,
// as they would alone. If that leaves too little for others, those choose first. If that fails too,
// only the room decides.
func (p *pass) fitGang(q search) *layout {
	groups := q.w.gang.groups
	for range 2 {
		parts, rest, left := p.chooseInTurn(q, groups)
		if len(rest) == 0 {
			return layoutOf(parts)
		}
		if others := p.partsIn(p.divide(left, rest)); others != nil {
			return layoutOf(append(parts, others...))
		}
		groups = toFront(groups, len(groups)-len(rest))
	}
	return layoutOf(p.partsIn(p.divide(q, q.w.gang.groups)))
}

// toFront returns a copy of a list that begins with the item at an index.
func toFront[T any](list []T, i int) []T { return slices.Concat(list[i:i+1], list[:i], list[i+1:]) }

// chooseInTurn gives members their best layouts until one does not fit, or maxGangVisits is
// reached. It returns the other members, and a search in the room that is left.
func (p *pass) chooseInTurn(q search, groups []group) (parts []part, rest []group, left search) {
	taken, limit := make([]fsm.Room, len(p.nodes)), p.visited+maxGangVisits
	left = q
	left.room = func(n *node) fsm.Room { return q.room(n).Minus(taken[n.index]) }
	defer func() { p.ports = nil }() // the layout may not be used
	isOffered := p.marks(q.hosts)
	for i, members := range groups {
		own := p.searchFor(members[0], left, isOffered)
		for j, m := range members {
			var l *layout
			if own.w = m; p.visited < limit {
				l = p.fit(own, m.request())
			}
			if l == nil {
				return parts, append([]group{members[j:]}, groups[i+1:]...), left
			}
			l.eachPlace(m, func(n *node, r fsm.Room) { taken[n.index] = taken[n.index].Plus(r) })
			p.notePort(m.running(l, p.nowNs))
			parts = append(parts, part{m, l})
		}
	}
	return parts, nil, left
}

// marks returns for the index of each node whether it is among some hosts.
func (p *pass) marks(hosts []feasibleHost) []bool {
	marks := make([]bool, len(p.nodes))
	for _, c := range hosts {
		marks[c.index] = true
	}
	return marks
}

// searchFor narrows the search of a gang to one member, and to the hosts with room for that.
func (p *pass) searchFor(m *world, q search, isOffered []bool) search {
	q.w, q.hosts = m, nil
	for _, c := range p.choiceOf(m).all {
		if isOffered[c.index] && q.room(c.node).Covers(m.eachOn(c.node)) {
			q.hosts = append(q.hosts, c)
		}
	}
	return q
}

// partsIn returns the layout of each member within its share; nil unless all have one.
func (p *pass) partsIn(d *division) (parts []part) {
	if !d.fits {
		return nil
	}
	for _, s := range d.shares {
		rooms := map[*node]fsm.Room{}
		q := search{w: s.w, room: func(n *node) fsm.Room { return rooms[n] }, restraints: unrestrained}
		for _, one := range s.portions {
			if _, ok := rooms[one.node]; !ok && !one.reserved {
				q.hosts = append(q.hosts, one.feasibleHost)
				rooms[one.node] = fsm.Room{Slots: s.w.demand.ClosedSlots(fsm.Room{}, one.Allowance)}
			}
			rooms[one.node] = rooms[one.node].Plus(s.w.eachOn(one.node).Times(one.ranks))
		}
		slices.SortFunc(q.hosts, func(a, b feasibleHost) int { return a.index - b.index })
		l := p.fit(q, s.w.request())
		if l == nil {
			return nil
		}
		parts = append(parts, part{s.w, l})
	}
	return parts
}
