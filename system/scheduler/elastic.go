package scheduler

import (
	"slices"
	"sort"
	"time"

	"muster/fsm"
)

// An elastic world has equal places, and a range for their number. Without hosts it has its minimum
// size, so the rest of a pass queues it, preempts and reserves for it like any other world. Only
// its start differs: it gets as many places as the hosts and its team allow, up to its maximum.
//
//   - The hosts that it has keep their order, and new hosts follow them.
//   - Beyond its minimum it takes no reserved room, unless it ends in time.
//   - Beyond its minimum it borrows no further room while a world within a quota awaits its turn.
//   - It does not grow in a turn that it has got for a lost host (replacement.go).
//   - During a pause it does not shrink, since a lost host may return.
//   - If it only runs on reserved hosts, it waits a moment for more of them to arrive.
//   - As a member of a gang it first gets its minimum, and then what the gang leaves.
//
// A world that has started below its maximum can grow later (growth.go).
//
// See the tests TestElastic_*.

// startElastic places a world with as many places as fit, or returns why it does not do so yet. It
// returns nil if the world may not change its size, or if its minimum does not fit. endNs is 0 if
// no reservation binds the world.
func (p *pass) startElastic(w *world, v *verdict, endNs int64) *reason {
	if !w.MayResize || v.noRoom != nil {
		return nil
	}
	spec := w.Record.Spec
	least, most := int(spec.Elastic.MinProcs/spec.ProcsPerHost), w.mostPlaces()
	if p.advanced[w.jobOf()] {
		most = min(most, int(fsm.PlacesOf(w.Record)))
	}
	kept := p.keptNodes(w)
	l := p.largestLayout(w, v, kept, most, w.endFrom(p.nowNs))
	if len(l.nodes) < least && endNs == 0 {
		// Its minimum may use reserved room, so that its other hosts do not idle.
		l = p.largestLayout(w, v, kept, least, 0)
	}
	places := len(l.nodes)
	if places < least {
		return nil
	}
	wouldShrink := len(w.Places) > 0 && places < int(fsm.PlacesOf(w.Record))
	if wouldShrink && w.Record.PausedUntilNs != 0 {
		return &reason{kind: pauses}
	}
	expectsMoreHosts := places < most && spec.ReservedOnly && len(w.Places) == 0
	if expectsMoreHosts && w.waitedNs(p.nowNs) < w.arrivalTimeoutNs() {
		return &reason{kind: awaitsMore}
	}
	p.place(w, l)
	return started
}

// mostPlaces returns how many places an elastic world may have at present.
func (w *world) mostPlaces() int {
	spec := w.Record.Spec
	if w.KeepsMinimum {
		return int(spec.Elastic.MinProcs / spec.ProcsPerHost)
	}
	return int(spec.Elastic.MaxProcs / spec.ProcsPerHost)
}

// arrivalTimeout is how long a world waits for more of its reserved hosts once it was created. The
// machines of one `muster run` seldom arrive at once, and growth would take minutes.
const arrivalTimeout = 10 * time.Second

// arrivalTimeoutNs returns arrivalTimeout, or less if w would grow sooner or has a short start
// timeout.
func (w *world) arrivalTimeoutNs() int64 {
	return min(int64(arrivalTimeout), fsm.GrowAfterNs(w.Record.Spec.Elastic), w.Record.Timeouts.GetStartNs()/2)
}

// keptNodes returns the host of each place of w that may stay, in the order of the ranks. A place
// may stay if its host still admits w and has the room. A reserved host keeps only one place.
func (p *pass) keptNodes(w *world) (nodes []*node) {
	past := p.pastOf(w)
	taken := map[*node]fsm.Room{}
	for _, place := range w.Places {
		n := p.nodeOf(place.Host)
		if !p.admits(w, n, past.value) {
			continue
		}
		if _, hasPlace := taken[n]; hasPlace && n.reserved {
			continue
		}
		need := taken[n].Plus(w.placeOn(n))
		available := n.Free.Plus(past.places[n].room).Min(n.size)
		if available.Covers(need) {
			nodes = append(nodes, n)
			taken[n] = need
		}
	}
	return nodes
}

// admits reports whether a host, which may be nil, takes places of w and has the given value of the
// label `same`.
func (p *pass) admits(w *world, n *node, value int) bool {
	if n == nil {
		return false
	}
	c, suits := p.feasible(w, n)
	if !suits || c.value != value {
		return false
	}
	if n.reserved {
		return slices.Contains(w.Reserved, n.Record.Number)
	}
	return !w.Record.Spec.ReservedOnly
}

// largestLayout returns a whole layout with as many places as the hosts and the team allow, up to
// most. The hosts that w keeps come first. The layout may have fewer places than w needs.
func (p *pass) largestLayout(w *world, v *verdict, kept []*node, most int, endNs int64) *layout {
	teamAllows := func(nodes []*node, endNs int64) bool {
		return v.team.refuses(w, w.wholeLayout(nodes).total(w), w.Held, endNs) == nil
	}
	// No reservation binds the places that w keeps, but its team's limits do.
	staying := greatest(min(len(kept), most), func(n int) bool { return teamAllows(kept[:n], 0) })
	if staying < len(kept) {
		return w.wholeLayout(kept[:staying])
	}
	q := search{w: w, hosts: v.choice.withSlot, room: unreserved(freeView, endNs)}
	if len(kept) > 0 { // a kept place may need more than it frees, such as another GPU
		free := q.room
		own := p.pastOf(w).places
		needs := w.wholeLayout(kept).byNode(w)
		q.room = func(n *node) fsm.Room {
			extra := needs[n].Minus(own[n].room).Max(fsm.Room{})
			return free(n).Minus(extra)
		}
	}
	more := p.furtherHosts(q, len(kept), most-len(kept), func(more []*node) bool {
		all := slices.Concat(kept, more)
		l := w.wholeLayout(all)
		if !teamAllows(all, endNs) {
			return false
		}
		isMinimum := l.ranks <= int(w.Record.Spec.Elastic.MinProcs)
		return isMinimum || !p.borrowsTooSoon(w, l.total(w).Minus(w.Held))
	})
	return w.wholeLayout(slices.Concat(kept, more))
}

// furtherHosts returns the hosts for as many further places as fit and are allowed, up to most.
// first is the number of the first of those places.
func (p *pass) furtherHosts(q search, first, most int, allows func([]*node) bool) (nodes []*node) {
	roomForPlaces := p.countRanks(q) / int(q.w.Record.Spec.ProcsPerHost)
	greatest(min(most, roomForPlaces), func(places int) bool {
		l := p.fit(q, q.w.equalRequest(first, places))
		if l == nil || !allows(l.nodes) {
			return false
		}
		nodes = l.nodes // after a success only greater numbers are tried, so the last success is the best
		return true
	})
	return nodes
}

// greatest returns the greatest number from 1 to most for which ok is true, or 0. If ok is true for
// a number, it must be true for all smaller numbers.
func greatest(most int, ok func(int) bool) int {
	if most <= 0 {
		return 0
	}
	if ok(most) {
		return most
	}
	return sort.Search(most-1, func(i int) bool { return !ok(i + 1) })
}

// borrowsTooSoon reports whether more room would take w beyond its quota, before the turn of a
// world that is within its own quota. Only the minimum of w has earned its position in the queue,
// and w can grow later.
func (p *pass) borrowsTooSoon(w *world, more fsm.Room) bool {
	if !w.mayBorrow || p.teamOf(w.Record.Team).standingOf(w, more) != wouldBorrow {
		return false
	}
	return slices.ContainsFunc(p.queue, func(later Waiting) bool {
		o := later.world
		awaitsTurn := later.reason == nil && later.tier < lacksQuota && !o.isSuspended
		if !awaitsTurn || slices.ContainsFunc(o.members(), w.is) {
			return false
		}
		return p.teamOf(o.Record.Team).standingOf(o, p.likelyNeed(o)) == isWithin && p.everFits(o, p.verdictOf(o))
	})
}

// enlargeMembers adds as many places as fit to the elastic members of a gang that has just got its
// room, unless the gang has preempted others for that room. It returns the new parts. The caller
// replaces the commands that enlargeMembers adds to the pass.
func (p *pass) enlargeMembers(parts []part) []part {
	parts = slices.Clone(parts)
	placesLeft := fsm.MaxClaimed // so that the command stays small
	for _, member := range parts {
		placesLeft -= len(member.layout.nodes)
	}
	for i, member := range parts {
		w, have := member.w, member.layout.nodes
		if !w.MayResize || w.hasClaim || p.advanced[w.jobOf()] {
			continue
		}
		endNs := w.endFrom(p.nowNs)
		t := p.teamOf(w.Record.Team)
		placed := w.asRunning(member.layout, p.nowNs)
		q := search{w: placed, hosts: p.choiceOf(w).withSlot, room: unreserved(freeView, endNs)}
		more := p.furtherHosts(q, len(have), min(w.mostPlaces()-len(have), placesLeft), func(nodes []*node) bool {
			room := w.wholeLayout(nodes).total(w)
			return t.refuses(w, room, fsm.Room{}, endNs) == nil && !p.borrowsTooSoon(w, room)
		})
		if len(more) > 0 {
			p.place(w, &layout{request: w.equalRequest(len(have), len(more)), nodes: more})
			parts[i].layout = w.wholeLayout(slices.Concat(have, more))
			placesLeft -= len(more)
		}
	}
	return parts
}

// wholeLayout returns the layout with which an elastic world starts anew, with one place for each
// element of nodes.
func (w *world) wholeLayout(nodes []*node) *layout {
	l := &layout{request: w.equalRequest(0, len(nodes)), nodes: nodes}
	l.anew = true
	return l
}

// equalRequest returns the request for some places of an elastic world, from the place first on.
func (w *world) equalRequest(first, places int) request {
	size := int(w.Record.Spec.ProcsPerHost)
	want := request{ranks: places * size, sizes: slices.Repeat([]int{size}, places)}
	for i := range places {
		want.firstRanks = append(want.firstRanks, uint32((first+i)*size))
	}
	return want
}

// placeOn returns the room of one place of an elastic world on a host.
func (w *world) placeOn(n *node) fsm.Room { return w.roomOn(n, int(w.Record.Spec.ProcsPerHost)) }
