package scheduler

import (
	"slices"

	"muster/fsm"
)

// Behind worlds without time limits, the hosts and the time of a reservation are estimates.

// guessFor estimates the start of a world that waits for others without limits: it will wait as
// long again. So backfill at most doubles its wait. A promoted world takes no such risk.
func (p *pass) guessFor(w *world) int64 {
	if p.isPromoted(w) {
		return 0
	}
	return p.nowNs + w.waitedNs(p.nowNs)
}

// openTo is unreserved for w. A quota must not depend on when the worlds of others end, so a world
// within it passes another team's reservation without a time, until that world is promoted.
func (p *pass) openTo(w *world, room view, endNs int64) view {
	rest := unreserved(room, endNs)
	if p.teamOf(w.team).standingOf(w, p.likelyNeed(w)) != isWithin {
		return rest
	}
	return func(n *node) fsm.Room {
		if r := n.kept; r != nil && r.guessNs != 0 && r.world.priority <= w.priority && r.world.team != w.team {
			return room(n)
		}
		return rest(n)
	}
}

// likeliest is earliest where the ends are unknown. It takes the hosts with the most free room, so
// its choice only changes for a better one. But if it can, it avoids worlds that have run for half
// of its wait: they may be services, and as the wait grows no other worlds are that old.
func (p *pass) likeliest(q search) *reservation {
	w, soon := q.w, make([]fsm.Room, len(p.nodes))
	for _, v := range p.limitedFor(w) { // loans and backfill must not drive it to other hosts
		if p.mayRecall(w, v) || v.endNs <= p.nowNs+w.waitedNs(p.nowNs) {
			p.addRoom(soon, v, +1)
		}
	}
	mayEnd := slices.DeleteFunc(slices.Clone(p.running), func(v *world) bool { return v.generation == w.generation })
	young := slices.DeleteFunc(slices.Clone(mayEnd), func(v *world) bool { return p.mayBeService(v, w) })
	q.slack = func(w *world, n *node) int64 { return -int64(n.free.Plus(soon[n.index]).Fit(w.eachOn(n))) }
	var l *layout
	for _, worlds := range [][]*world{young, mayEnd} {
		ending := without{p: p, worlds: worlds}
		if ending.set(len(worlds)); p.fits(q) {
			l = p.fit(q, w.request())
		}
		if ending.set(0); l != nil {
			return &reservation{atNs: never, guessNs: p.guessFor(w), layout: l, spare: p.besideBlockers(w, l, worlds)}
		}
	}
	return nil
}

// mayBeService reports whether v has no time limit, and has run for half of the wait of w.
func (p *pass) mayBeService(v, w *world) bool {
	return v.endNs == never && !p.mayRecall(w, v) && v.placedNs != 0 && p.nowNs-v.placedNs > w.waitedNs(p.nowNs)/2
}

// besideBlockers returns what the hosts of a layout can spare. The world waits for some others
// there in any case, and gets all their room: with a GPU comes the slot of its holder.
func (p *pass) besideBlockers(w *world, l *layout, worlds []*world) map[*node]fsm.Room {
	spare, blockers := l.byNode(w), map[*node][]fsm.Room{}
	for _, v := range worlds {
		for _, place := range v.Places {
			n := p.nodeOf(place.Host)
			if _, needed := spare[n]; needed {
				blockers[n] = append(blockers[n], place.Room)
			}
		}
	}
	for n, need := range spare {
		left := n.free.Minus(need)
		slices.SortFunc(blockers[n], compareRooms) // a large one may never end
		for _, room := range blockers[n] {
			if lacks := (fsm.Room{}).Minus(left).Max(fsm.Room{}); lacks.Min(room) != (fsm.Room{}) {
				left = left.Plus(room)
			}
		}
		spare[n] = left
	}
	return spare
}
