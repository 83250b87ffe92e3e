package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// A division gives each member of a gang a share of the room. A share consists of portions, each of
// which is some ranks on one host. Finding a division is bin packing, so the search has a bound.
//
// divide first checks two sums: of the room of all hosts, and of the places for each group alone.
// It then searches by first fit, the hardest members first, and backtracks if a member does not
// fit. Three functions call each other for that:
//
//	assignShares    chooses for one member a set of hosts that agree in the label `same`
//	assignPlaces    puts the member's equal places on hosts of that set
//	assignRest      puts its smaller place there, and continues with the next member
//
// One round tries every layout of a small gang, but only changes the last choices of a large gang
// before its steps run out. So the next round begins with the group that has not fitted. The search
// ends in one of three ways: the members fit, they cannot fit, or it has given up.
//
// Tests: TestGang_MembersLeaveRoomForEachOther, TestGang_SaysWhyItCanNeverRun,
// TestGangs_RunIfTheyCouldEverFit.

const (
	// maxDivisionSteps bounds the hosts that one round tries after its first failure.
	maxDivisionSteps = 10_000
	// maxDivisionRounds bounds the orders of the groups that a search tries.
	maxDivisionRounds = 4
)

// division is the search for a share for each member of a gang, and its result.
type division struct {
	// If neither is set, the search has given up.
	fits, isImpossible bool
	shares             []share

	// The state of the search.
	restraints restraints
	room       view
	taken      []fsm.Room // by the index of the node
	failed     int        // the highest index of a share that has not fitted in this round, or -1
	steps      int        // since the first failure of this round
}

// groupRequest is the places that each member of a group needs.
type groupRequest struct {
	// A member has so many places with size ranks, and a smaller place with rest ranks unless rest
	// is 0.
	places, size, rest int
	// sets has the hosts with room for them: one set for each value of the label `same`.
	sets    [][]feasibleHost
	members group
}

// share is the room of one member.
type share struct {
	*groupRequest
	w        *world
	set      int // an index of sets
	portions []portion
}

// portion is some ranks of a member on one host.
type portion struct {
	feasibleHost
	at    int // the index of the host in its set
	ranks int
}

// divide searches for a division of the room among some groups of the gang in q.
func (p *pass) divide(q search, groups []group) *division {
	if !hasEnoughInSum(q, groups) {
		return &division{isImpossible: true}
	}
	q = p.restrain(q)
	d := &division{room: q.room, restraints: q.restraints, taken: make([]fsm.Room, len(p.nodes))}
	requests := make([]*groupRequest, len(groups))
	isOffered := p.markHosts(q.hosts)
	for i, members := range groups {
		requests[i] = p.requestOf(members, p.searchFor(members[0], q, isOffered))
		if !d.hasRoomFor(requests[i]) {
			d.isImpossible = true
			return d
		}
	}
	for range maxDivisionRounds {
		d.beginRound(requests)
		d.fits = d.assignShares(0)
		d.isImpossible = !d.fits && d.steps < maxDivisionSteps // the round has tried everything
		p.visited += d.steps
		if d.fits || d.isImpossible {
			break
		}
		i := slices.Index(requests, d.shares[d.failed].groupRequest)
		if i == 0 { // the next round would be the same
			break
		}
		requests = toFront(requests, i)
	}
	return d
}

// hasEnoughInSum reports whether the room of all hosts together covers the need of some groups. It
// skips groups with reserved hosts. Most gangs of a full pool fail this check.
func hasEnoughInSum(q search, groups []group) bool {
	var need, room fsm.Room
	for _, members := range groups {
		if len(members[0].Reserved) == 0 {
			need = need.Plus(members[0].need().Times(len(members)))
		}
	}
	for _, c := range q.hosts {
		room = room.Plus(q.room(c.node).Max(fsm.Room{}))
		if room.Covers(need) {
			return true
		}
	}
	return room.Covers(need)
}

// requestOf returns the request of a group. q is the search of its first member. Each set of hosts
// begins with the cheapest.
func (p *pass) requestOf(members group, q search) *groupRequest {
	size := q.w.placeSize()
	want := &groupRequest{places: q.w.ranks / size, size: size, rest: q.w.ranks % size, members: members}
	offers := p.offers(q, request{})
	slices.SortStableFunc(offers, func(a, b *offer) int { return cmp.Or(a.value-b.value, a.cost-b.cost) })
	for i, o := range offers {
		if i == 0 || o.value != offers[i-1].value {
			want.sets = append(want.sets, nil)
		}
		last := len(want.sets) - 1
		want.sets[last] = append(want.sets[last], o.feasibleHost)
	}
	return want
}

// placeSize returns the most ranks of w that must share a host.
func (w *world) placeSize() int {
	if w.hasFreeSizes() {
		return 1
	}
	return max(min(int(w.Record.Spec.ProcsPerHost), w.ranks), 1)
}

// hasFreeSizes reports whether the scheduler divides the ranks of w into places.
func (w *world) hasFreeSizes() bool { return w.Anew && w.Record.ProcsPerHostChosen }

// hasRoomFor reports whether the equal places of a group could fit if the group were alone.
func (d *division) hasRoomFor(want *groupRequest) bool {
	places := 0
	for _, set := range want.sets {
		for _, host := range set {
			places += d.ranksOn(want.members[0], host) / want.size
		}
	}
	return places >= want.places*len(want.members)
}

// beginRound gives each member an empty share, in the order of the requests.
func (d *division) beginRound(requests []*groupRequest) {
	d.failed = -1
	d.steps = 0
	d.shares = d.shares[:0]
	for _, want := range requests {
		for _, m := range want.members {
			d.shares = append(d.shares, share{groupRequest: want, w: m})
		}
	}
}

// countStep counts a host that is tried, and reports whether the round may go on. Steps before the
// first failure are free. Each loop of the search calls this last in its condition.
func (d *division) countStep() bool {
	if d.failed >= 0 {
		d.steps++
	}
	return d.steps < maxDivisionSteps
}

// assignShares finds room for the shares from index i on. If it fails, it has taken nothing.
func (d *division) assignShares(i int) bool {
	if i == len(d.shares) {
		return true
	}
	s := &d.shares[i]
	s.set = 0
	from := 0 // the first host of the set that s may use
	if i > 0 && d.shares[i-1].groupRequest == s.groupRequest {
		// Equal members could swap their shares, so s need not begin before its predecessor.
		s.set, from = d.shares[i-1].set, d.shares[i-1].portions[0].at
	}
	for ; s.set < len(s.sets) && d.countStep(); s.set++ {
		places := 0
		for at := from; at < len(s.sets[s.set]) && places < s.places && d.countStep(); at++ {
			places += d.placesOn(s, s.sets[s.set][at])
		}
		if places >= s.places {
			allFit := d.assignPlaces(i, from, s.places)
			if allFit {
				return true
			}
		}
		from = 0
	}
	d.failed = max(d.failed, i)
	return false
}

// assignPlaces puts some equal places of share i on the hosts of its set from an index on, as many
// as possible on the first. It reports whether everything after those places fits as well.
func (d *division) assignPlaces(i, from, places int) bool {
	if places == 0 {
		return d.assignRest(i)
	}
	s := &d.shares[i]
	hosts := s.sets[s.set]
	for at := from; at < len(hosts) && d.countStep(); at++ {
		for n := min(places, d.placesOn(s, hosts[at])); n > 0 && d.countStep(); n-- {
			d.addPortion(s, at, n*s.size)
			allFit := d.assignPlaces(i, at+1, places-n)
			if allFit {
				return true
			}
			d.dropLastPortion(s)
		}
	}
	return false
}

// assignRest finds a host for the smaller place of share i, if it has one. It reports whether the
// later shares fit as well.
func (d *division) assignRest(i int) bool {
	s := &d.shares[i]
	if s.rest == 0 {
		return d.assignShares(i + 1)
	}
	hosts := s.sets[s.set]
	for at := 0; at < len(hosts) && d.countStep(); at++ {
		if d.ranksOn(s.w, hosts[at]) < s.rest {
			continue
		}
		isHere := func(one portion) bool { return one.at == at }
		if takesOnePlace(s.w, hosts[at]) && slices.ContainsFunc(s.portions, isHere) {
			continue
		}
		d.addPortion(s, at, s.rest)
		allFit := d.assignShares(i + 1)
		if allFit {
			return true
		}
		d.dropLastPortion(s)
	}
	d.failed = max(d.failed, i)
	return false
}

// placesOn returns how many of the equal places of a share fit on a host.
func (d *division) placesOn(s *share, host feasibleHost) int {
	places := d.ranksOn(s.w, host) / s.size
	if takesOnePlace(s.w, host) {
		return min(places, 1)
	}
	return places
}

// ranksOn returns how many more ranks of w fit on a host.
func (d *division) ranksOn(w *world, host feasibleHost) int {
	return d.restraints.ranksIn(w, host.node, d.room(host.node).Minus(d.taken[host.index]))
}

// takesOnePlace reports whether w may have only one place on a host. A world with free sizes has
// places of one rank in this search, and those on one host become one place later.
func takesOnePlace(w *world, host feasibleHost) bool {
	if w.hasFreeSizes() {
		return false
	}
	return host.reserved || !fsm.MayShareHosts(w.Record)
}

// addPortion gives a share some ranks on the host at an index of its set.
func (d *division) addPortion(s *share, at, ranks int) {
	host := s.sets[s.set][at]
	d.taken[host.index] = d.taken[host.index].Plus(s.w.roomOn(host.node, ranks))
	s.portions = append(s.portions, portion{host, at, ranks})
}

// dropLastPortion undoes the last addPortion of a share.
func (d *division) dropLastPortion(s *share) {
	last := s.portions[len(s.portions)-1]
	d.taken[last.index] = d.taken[last.index].Minus(s.w.roomOn(last.node, last.ranks))
	s.portions = s.portions[:len(s.portions)-1]
}

// places returns the number of places in all shares.
func (d *division) places() (n int) {
	for _, s := range d.shares {
		switch {
		case s.w.hasFreeSizes():
			n += len(s.portions)
		case s.rest > 0:
			n += s.places + 1
		default:
			n += s.places
		}
	}
	return n
}
