package scheduler

import (
	"slices"

	"muster/fsm"
)

// A world with whole hosts has one place on each of them. Such a place fits only where a view has
// the host's whole size (ranksIn), and then takes all of that (roomOn). So reservations, backfill,
// loans, claims and growths treat it as any place that is as large as its host.
//
// The allocation of such a world in its team depends on the hosts that it gets. So the queue
// counts the least that it could be (leastNeed), and each layout is checked against the limits.
// The world leaves hosts alone that are too large for those limits, if smaller ones could run it.
//
// Tests: TestWholeHosts_*. Script in fsm/testdata: hosts_whole.txt.

// roomOn returns the room that a place of w with some ranks takes from a host. For a whole host
// that is too small, the result exceeds its size.
func (w *world) roomOn(n *node, ranks int) fsm.Room {
	room := w.eachOn(n).Times(ranks)
	if w.isWhole {
		return room.Max(n.size)
	}
	return room
}

// allocationOn returns the room for which such a place counts in its team.
func (w *world) allocationOn(n *node, ranks int) fsm.Room {
	if !w.isWhole {
		return w.eachOn(n).Times(ranks)
	}
	room := n.size
	room.Slots = max(room.Slots-n.Allowance, int64(ranks)) // the state counts no unused allowance
	return room
}

// leastNeed is w.need, except that it counts whole hosts.
func (p *pass) leastNeed(w *world) fsm.Room {
	if !w.isWhole || len(w.Reserved) > 0 { // reserved hosts may be smaller than any of the pool
		return w.need()
	}
	need, isKnown := p.wholeNeeds[p.kindOf(w)]
	if isKnown {
		return need
	}
	need = w.need().Max(w.leastAllocationAmong(p.choiceOf(w).all))
	if w.isPlain() {
		if p.wholeNeeds == nil {
			p.wholeNeeds = map[kindKey]fsm.Room{}
		}
		p.wholeNeeds[p.kindOf(w)] = need
	}
	return need
}

// leastAllocationAmong returns the allocation of the smallest usable host, times the fewest hosts
// that could run w. That is exact if the hosts are alike.
func (w *world) leastAllocationAmong(hosts []feasibleHost) (least fsm.Room) {
	mostRanks := 0
	for _, c := range hosts {
		ranks := unrestrained.ranksIn(w, c.node, c.size)
		if ranks == 0 {
			continue
		}
		if mostRanks == 0 {
			least = w.allocationOn(c.node, 1)
		}
		least = least.Min(w.allocationOn(c.node, 1))
		mostRanks = max(mostRanks, ranks)
	}
	return least.Times(w.hostsNeeded(mostRanks))
}

// hostsNeeded returns how many whole hosts w needs if each has room for some ranks.
func (w *world) hostsNeeded(ranksPerHost int) int {
	if !w.hasFreeSizes() || ranksPerHost == 0 {
		ranksPerHost = w.placeSize()
	}
	return (w.ranks + ranksPerHost - 1) / ranksPerHost
}

// withinLimits returns a choice without the hosts that are too large for the limits of w's team. It
// returns c if the other hosts could not run w, so that the limit is the reason why w waits.
func (p *pass) withinLimits(w *world, c *choice) *choice {
	limits := p.limits[w.team]
	if limits == nil {
		return c
	}
	small := slices.DeleteFunc(slices.Clone(c.all), func(one feasibleHost) bool {
		room := w.leastAllocationAmong([]feasibleHost{one}) // as if all its hosts were like this one
		return w.exceeds(limits, fsm.Holding{}, room) != fsm.Limit{}
	})
	if len(small) == len(c.all) || !p.fits(search{w: w, hosts: small, room: idleView}) {
		return c
	}
	return (&choice{all: small}).complete()
}

// hasUncertainSize reports whether w takes whole hosts of different sizes, and its team has limits.
// It may then start on larger hosts than it has reserved.
func (p *pass) hasUncertainSize(w *world) bool {
	if !w.isWhole || p.limits[w.team] == nil {
		return false
	}
	hosts := p.verdictOf(w).choice.all
	return slices.ContainsFunc(hosts, func(c feasibleHost) bool { return c.size != hosts[0].size })
}

// greatestNeed bounds the allocation of w on any hosts. Whole ones count as the largest, and as
// many of them as it would take of the smallest.
func (p *pass) greatestNeed(w *world) fsm.Room {
	var largest fsm.Room
	count := 0
	for _, c := range p.verdictOf(w).choice.all {
		ranks := unrestrained.ranksIn(w, c.node, c.size)
		switch {
		case ranks == 0:
		case w.isWhole:
			largest = largest.Max(w.allocationOn(c.node, min(ranks, w.ranks)))
			count = max(count, w.hostsNeeded(ranks))
		default:
			largest = largest.Max(w.eachOn(c.node))
			count = w.ranks
		}
	}
	return largest.Times(count)
}

// roomToKeepInTeam returns the room that a team keeps for w, whose reserved hosts count as planned.
// isEnough is false if w may get larger hosts than its team has room for, and then has to wait.
func (p *pass) roomToKeepInTeam(w *world, t *team, planned fsm.Room) (_ fsm.Room, isEnough bool) {
	if !slices.ContainsFunc(w.members(), p.hasUncertainSize) {
		return planned, true
	}
	var greatest fsm.Room
	for _, member := range w.members() {
		greatest = greatest.Plus(p.greatestNeed(member))
	}
	greatest = greatest.Max(planned)
	if t.reservation != nil || t.refuses(w, greatest, fsm.Room{}, never) != nil {
		return planned, false
	}
	return greatest, true
}
