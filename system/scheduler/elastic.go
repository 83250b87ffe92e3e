package scheduler

import (
	"slices"
	"sort"
	"time"

	"muster/fsm"
)

// An elastic world without hosts has its minimum size, so the rest of a pass queues it, preempts
// and reserves for it like any other world. Only its start differs.

// lastCall is how long a world waits for more of its reserved hosts once it was created. The
// machines of one `muster run` seldom arrive at once, and growth would take minutes.
const lastCall = 10 * time.Second

// startElastic places a world with as many places as fit, or returns why it does not yet. It
// returns nil if the minimum does not fit.
func (p *pass) startElastic(w *world, v *verdict, endNs int64) *reason {
	if !w.MayResize || v.noRoom != nil {
		return nil
	}
	spec := w.Record.Spec
	least, most := int(spec.Elastic.MinProcs/spec.ProcsPerHost), w.mostPlaces()
	kept := p.keptNodes(w)
	l := p.largest(w, v, kept, most, w.endFrom(p.nowNs))
	if len(l.nodes) < least && endNs == 0 { // it may use reserved room, so that its other hosts do not idle
		l = p.largest(w, v, kept, least, 0)
	}
	switch n := len(l.nodes); {
	case n < least:
		return nil
	case w.Record.PausedUntilNs != 0 && len(w.Places) > 0 && n < int(fsm.PlacesOf(w.Record)):
		return &reason{kind: pauses}
	case n < most && spec.ReservedOnly && len(w.Places) == 0 && w.waitedNs(p.nowNs) < w.lastCallNs():
		return &reason{kind: awaitsMore}
	}
	p.place(w, l)
	return started
}

func (w *world) lastCallNs() int64 {
	return min(int64(lastCall), fsm.GrowAfterNs(w.Record.Spec.Elastic), w.Record.Timeouts.GetStartNs()/2)
}

// enlarge adds as many places as fit to the elastic members of a gang that has just got its room,
// unless it has preempted others for that. The caller replaces the commands of the pass.
func (p *pass) enlarge(parts []part) []part {
	parts, left := slices.Clone(parts), fsm.MaxClaimed
	for _, one := range parts {
		left -= len(one.layout.nodes) // so that the command stays small
	}
	for i, one := range parts {
		w, have := one.w, one.layout.nodes
		if !w.MayResize || w.hasClaim {
			continue
		}
		endNs, t := w.endFrom(p.nowNs), p.teamOf(w.Record.Team)
		q := search{w: w.running(one.layout, p.nowNs), hosts: p.choiceOf(w).withSlot, room: unreserved(freeView, endNs)}
		more := p.further(q, len(have), min(w.mostPlaces()-len(have), left), func(nodes []*node) bool {
			room := w.wholeLayout(nodes).total(w)
			return t.refuses(w, room, fsm.Room{}, endNs) == nil && !p.borrowsTooSoon(w, room)
		})
		if len(more) > 0 {
			p.place(w, &layout{request: w.equalRequest(len(have), len(more)), nodes: more})
			parts[i].layout, left = w.wholeLayout(slices.Concat(have, more)), left-len(more)
		}
	}
	return parts
}

func (w *world) mostPlaces() int {
	if w.KeepsMinimum {
		return int(w.Record.Spec.Elastic.MinProcs / w.Record.Spec.ProcsPerHost)
	}
	return int(w.Record.Spec.Elastic.MaxProcs / w.Record.Spec.ProcsPerHost)
}

// wholeLayout is for an elastic world with one place on each of some hosts.
func (w *world) wholeLayout(nodes []*node) *layout {
	l := &layout{request: w.equalRequest(0, len(nodes)), nodes: nodes}
	l.anew = true
	return l
}

// keptNodes returns the hosts of those places of w that may stay, in the order of their ranks.
func (p *pass) keptNodes(w *world) (nodes []*node) {
	past, taken := p.pastOf(w), map[*node]fsm.Room{}
	for _, place := range w.Places {
		n := p.nodeOf(place.Host)
		if _, again := taken[n]; !p.admits(w, n, past.value) || again && n.reserved {
			continue
		}
		need := taken[n].Plus(w.placeOn(n))
		if n.Free.Plus(past.places[n].room).Min(n.size).Covers(need) {
			nodes, taken[n] = append(nodes, n), need
		}
	}
	return nodes
}

// admits reports whether a host, which may be nil, takes places of w and has a value of the label
// `same`.
func (p *pass) admits(w *world, n *node, value int) bool {
	if n == nil {
		return false
	}
	c, suits := p.feasible(w, n)
	if n.reserved {
		suits = suits && slices.Contains(w.Reserved, n.Record.Number)
	} else {
		suits = suits && !w.Record.Spec.ReservedOnly
	}
	return suits && c.value == value
}

// placeOn returns the room of one place of an elastic world on a host.
func (w *world) placeOn(n *node) fsm.Room { return w.eachOn(n).Times(int(w.Record.Spec.ProcsPerHost)) }

// largest returns a whole layout with as many places as hosts and team allow, and at most some.
// The hosts that w keeps come first.
func (p *pass) largest(w *world, v *verdict, kept []*node, most int, endNs int64) *layout {
	allows := func(nodes []*node, endNs int64) bool {
		return v.team.refuses(w, w.wholeLayout(nodes).total(w), w.Held, endNs) == nil
	}
	if n := greatest(min(len(kept), most), func(n int) bool { return allows(kept[:n], 0) }); n < len(kept) {
		return w.wholeLayout(kept[:n])
	}
	q := search{w: w, hosts: v.choice.withSlot, room: unreserved(freeView, endNs)}
	if len(kept) > 0 { // a kept place may need more than it frees, such as another GPU
		free, own, needs := q.room, p.pastOf(w).places, w.wholeLayout(kept).byNode(w)
		q.room = func(n *node) fsm.Room { return free(n).Minus(needs[n].Minus(own[n].room).Max(fsm.Room{})) }
	}
	more := p.further(q, len(kept), most-len(kept), func(more []*node) bool {
		all := slices.Concat(kept, more)
		l := w.wholeLayout(all)
		return allows(all, endNs) && (l.ranks <= int(w.Record.Spec.Elastic.MinProcs) || !p.borrowsTooSoon(w, l.total(w).Minus(w.Held)))
	})
	return w.wholeLayout(slices.Concat(kept, more))
}

// borrowsTooSoon reports whether more room would take w beyond its quota, before the turn of a
// world within its own. Only its minimum has earned its place in the queue. It can grow later.
func (p *pass) borrowsTooSoon(w *world, more fsm.Room) bool {
	if !w.mayBorrow || p.teamOf(w.Record.Team).standingOf(w, more) != wouldBorrow {
		return false
	}
	return slices.ContainsFunc(p.queue, func(later Waiting) bool {
		o := later.world
		return later.reason == nil && later.tier < lacksQuota && !o.isHeld && !slices.ContainsFunc(o.members(), w.is) &&
			p.teamOf(o.Record.Team).standingOf(o, p.likelyNeed(o)) == isWithin && p.everFits(o, p.verdictOf(o))
	})
}

// further returns the hosts for as many places from a first one on as fit and are allowed, and for
// at most some.
func (p *pass) further(q search, first, most int, allows func([]*node) bool) (nodes []*node) {
	greatest(min(most, p.countRanks(q)/int(q.w.Record.Spec.ProcsPerHost)), func(n int) bool {
		l := p.fit(q, q.w.equalRequest(first, n))
		if l == nil || !allows(l.nodes) {
			return false
		}
		nodes = l.nodes // the search only goes on with more
		return true
	})
	return nodes
}

// greatest returns the greatest number from 1 to most that is ok, or 0. Smaller numbers than one
// that is ok must be so too.
func greatest(most int, ok func(int) bool) int {
	if most <= 0 || ok(most) {
		return max(most, 0)
	}
	return sort.Search(most-1, func(i int) bool { return !ok(i + 1) })
}

// equalRequest is for some places of an elastic world, from a first one on.
func (w *world) equalRequest(first, places int) request {
	each := int(w.Record.Spec.ProcsPerHost)
	want := request{ranks: places * each, sizes: slices.Repeat([]int{each}, places)}
	for i := range places {
		want.firstRanks = append(want.firstRanks, uint32((first+i)*each))
	}
	return want
}
