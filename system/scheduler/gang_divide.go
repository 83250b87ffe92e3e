package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// The room is divided among the members of a gang by first fit, the hardest first. If a member does
// not fit, the search backtracks. That tries every layout of a small gang, but only changes the
// last choices of a large one. So the search then begins again with the group that has not fitted.

const (
	// maxSteps bounds the hosts that one round tries after its first failure.
	maxSteps  = 10_000
	maxRounds = 4
)

// division is a share of the room for each member of a gang.
type division struct {
	// If neither is set, the search has given up.
	fits, isImpossible bool
	shares             []share

	restraints restraints

	room   view
	taken  []fsm.Room // by the index of the node
	failed int        // the last share that has not fitted; -1 if none
	steps  int
}

// groupRequest is what the members of a group ask for.
type groupRequest struct {
	// Each has so many places of one size, and a smaller one if rest is not 0.
	places, size, rest int
	// sets has their hosts, for each value of the label `same`.
	sets    [][]feasibleHost
	members group
}

// share is the room of one member.
type share struct {
	*groupRequest
	w        *world
	set      int
	portions []portion
}

// portion is the ranks of a member on the host at an index of its set.
type portion struct {
	feasibleHost
	at, ranks int
}

// hasFreeSizes reports whether the scheduler divides the ranks of w into places.
func (w *world) hasFreeSizes() bool { return w.Anew && w.Record.ProcsPerHostChosen }

// placeSize returns the most ranks of w that must share a host.
func (w *world) placeSize() int {
	if w.hasFreeSizes() {
		return 1
	}
	return max(min(int(w.Record.Spec.ProcsPerHost), w.ranks), 1)
}

// divide searches for a division of the room among some groups of the gang in q.
func (p *pass) divide(q search, groups []group) *division {
	if !hasEnough(q, groups) {
		return &division{isImpossible: true}
	}
	q = p.restrain(q)
	d := &division{room: q.room, restraints: q.restraints, taken: make([]fsm.Room, len(p.nodes))}
	requests, isOffered := make([]*groupRequest, len(groups)), p.marks(q.hosts)
	for i, members := range groups {
		requests[i] = p.requestOf(members, p.searchFor(members[0], q, isOffered))
		if d.isImpossible = !d.hasRoomFor(requests[i]); d.isImpossible {
			return d
		}
	}
	for range maxRounds {
		d.shares, d.failed, d.steps = d.shares[:0], -1, 0
		for _, c := range requests {
			for _, m := range c.members {
				d.shares = append(d.shares, share{groupRequest: c, w: m})
			}
		}
		d.fits = d.serve(0)
		p.visited += d.steps
		if d.isImpossible = !d.fits && d.steps < maxSteps; d.fits || d.isImpossible {
			break
		}
		i := slices.Index(requests, d.shares[d.failed].groupRequest)
		if i == 0 {
			break
		}
		requests = toFront(requests, i)
	}
	return d
}

// hasEnough reports whether the sum of the room could do. Most gangs of a full pool end here.
func hasEnough(q search, groups []group) bool {
	var need, room fsm.Room
	for _, members := range groups {
		if len(members[0].Reserved) == 0 {
			need = need.Plus(members[0].need().Times(len(members)))
		}
	}
	for _, c := range q.hosts {
		if room = room.Plus(q.room(c.node).Max(fsm.Room{})); room.Covers(need) {
			return true
		}
	}
	return room.Covers(need)
}

// requestOf returns the request of a group. q is the search of its first member.
func (p *pass) requestOf(members group, q search) *groupRequest {
	size := q.w.placeSize()
	c := &groupRequest{places: q.w.ranks / size, size: size, rest: q.w.ranks % size, members: members}
	offers := p.offers(q, request{})
	slices.SortStableFunc(offers, func(a, b *offer) int { return cmp.Or(a.value-b.value, a.cost-b.cost) })
	for i, o := range offers {
		if i == 0 || o.value != offers[i-1].value {
			c.sets = append(c.sets, nil)
		}
		c.sets[len(c.sets)-1] = append(c.sets[len(c.sets)-1], o.feasibleHost)
	}
	return c
}

// hasRoomFor reports whether the equal places of a group could fit if it were alone.
func (d *division) hasRoomFor(c *groupRequest) bool {
	places := 0
	for _, set := range c.sets {
		for _, host := range set {
			places += d.ranksOn(c.members[0], host) / c.size
		}
	}
	return places >= c.places*len(c.members)
}

// ranksOn returns how many more ranks of w fit on a host.
func (d *division) ranksOn(w *world, host feasibleHost) int {
	return d.restraints.ranksIn(w, host.node, d.room(host.node).Minus(d.taken[host.index]))
}

// takesOnePlace reports whether w may have only one place on a host.
func takesOnePlace(w *world, host feasibleHost) bool {
	return !w.hasFreeSizes() && (host.reserved || !fsm.MayShareHosts(w.Record))
}

// placesOn returns how many of the equal places of a share fit on a host.
func (d *division) placesOn(s *share, host feasibleHost) int {
	places := d.ranksOn(s.w, host) / s.size
	if takesOnePlace(s.w, host) {
		return min(places, 1)
	}
	return places
}

// step counts a host that is tried, and reports whether the search may go on.
func (d *division) step() bool {
	if d.failed >= 0 {
		d.steps++
	}
	return d.steps < maxSteps
}

// serve finds room for the shares from an index on. If it fails, it has taken nothing.
func (d *division) serve(i int) bool {
	if i == len(d.shares) {
		return true
	}
	s, from := &d.shares[i], 0
	s.set = 0
	if i > 0 && d.shares[i-1].groupRequest == s.groupRequest { // equal members could swap, so one order of them will do
		s.set, from = d.shares[i-1].set, d.shares[i-1].portions[0].at
	}
	for ; s.set < len(s.sets) && d.step(); s.set, from = s.set+1, 0 {
		places := 0
		for at := from; at < len(s.sets[s.set]) && places < s.places && d.step(); at++ {
			places += d.placesOn(s, s.sets[s.set][at])
		}
		if places >= s.places && d.seat(i, from, s.places) {
			return true
		}
	}
	d.failed = max(d.failed, i)
	return false
}

// seat puts some equal places of a share on its hosts from an index on, and then serves all else.
func (d *division) seat(i, from, places int) bool {
	if places == 0 {
		return d.seatRest(i)
	}
	s := &d.shares[i]
	hosts := s.sets[s.set]
	for at := from; at < len(hosts) && d.step(); at++ {
		for n := min(places, d.placesOn(s, hosts[at])); n > 0 && d.step(); n-- {
			if d.take(s, at, n*s.size); d.seat(i, at+1, places-n) {
				return true
			}
			d.giveBack(s)
		}
	}
	return false
}

// seatRest finds a host for the smaller place of a share, and then serves the later shares.
func (d *division) seatRest(i int) bool {
	s := &d.shares[i]
	if s.rest == 0 {
		return d.serve(i + 1)
	}
	hosts := s.sets[s.set]
	for at := 0; at < len(hosts) && d.step(); at++ {
		isHere := func(one portion) bool { return one.at == at }
		if d.ranksOn(s.w, hosts[at]) < s.rest || takesOnePlace(s.w, hosts[at]) && slices.ContainsFunc(s.portions, isHere) {
			continue
		}
		if d.take(s, at, s.rest); d.serve(i + 1) {
			return true
		}
		d.giveBack(s)
	}
	d.failed = max(d.failed, i)
	return false
}

func (d *division) take(s *share, at, ranks int) {
	host := s.sets[s.set][at]
	d.taken[host.index] = d.taken[host.index].Plus(s.w.eachOn(host.node).Times(ranks))
	s.portions = append(s.portions, portion{host, at, ranks})
}

// giveBack undoes the last take of a share.
func (d *division) giveBack(s *share) {
	last := s.portions[len(s.portions)-1]
	d.taken[last.index] = d.taken[last.index].Minus(s.w.eachOn(last.node).Times(last.ranks))
	s.portions = s.portions[:len(s.portions)-1]
}

// places returns the number of places in all shares.
func (d *division) places() (n int) {
	for _, s := range d.shares {
		if s.w.hasFreeSizes() {
			n += len(s.portions)
		} else {
			n += s.places + min(s.rest, 1)
		}
	}
	return n
}
