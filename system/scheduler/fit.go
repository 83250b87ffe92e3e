package scheduler

import (
	"math"
	"slices"

	"muster/fsm"
)

// fit finds the best layout for a world in these steps:
//
//  1. Each host with room for a rank makes an offer, which has a cost (offers).
//  2. The cheapest offers are tried first. Those of the next cost are only added if the world does
//     not fit without them (cheapestSeats).
//  3. Among those offers, layout.go finds the best seats. If the world names a label in `same`, it
//     does so for each value of that label, and the best result wins.
//  4. Ranks without GPUs move to hosts without GPUs, as far as those have room (restraint.go).
//  5. Rank 0 avoids a host on which another world uses its master port (avoidTakenPort).
//
// A host that is reserved for the world costs nothing. The cost of any other host is the sum of:
//
//	1  since it is a host of the pool
//	1  if it has GPUs and the world wants none, or the reverse
//	2  if the world has failed there twice, or if the host is a suspect of its array
//	2  more if the world has failed there twice, and its latest cause names that host
//
// Costs and ports are only preferences: they never keep a world from starting.
//
// See TestPlaces_GPUHostsComeLast, TestPlaces_TwoFailuresMoveAWorld and
// TestPlaces_RankZeroPrefersAFreePort.

// search is the question whether and where a world fits.
type search struct {
	w     *world
	hosts []feasibleHost // hosts of the pool; the hosts that are reserved for w count anyway
	room  view
	// slack orders hosts that are otherwise alike, the least first. nil prefers the fullest host.
	slack      func(*world, *node) int64
	restraints restraints
}

// fits reports whether there is a layout. For most worlds it only counts places.
func (p *pass) fits(q search) bool {
	q = p.restrain(q)
	w := q.w
	if w.gang != nil {
		d := p.divide(q, w.gang.groups)
		fits := d.fits && d.places() <= maxGangPlaces
		if fits && w.gang.requiresHosts { // a division ignores those
			return p.fitGang(q) != nil
		}
		return fits
	}
	if !w.isPlain() {
		return p.fit(q, w.request()) != nil
	}
	size := max(int(w.perHost), 1) // if the scheduler divides the ranks, each counts as a place
	mostPerHost := math.MaxInt
	if w.perHost > 0 && w.distinct {
		mostPerHost = 1
	}
	fullPlaces := w.ranks / size
	p.placeBuffer = append(p.placeBuffer[:0], make([]int, len(p.values)+1)...)
	placesByValue := p.placeBuffer // for each value of the label `same`
	for _, c := range q.hosts {
		ranks := q.restraints.ranksIn(w, c.node, q.room(c.node))
		if ranks < size {
			continue
		}
		placesByValue[c.value] += min(ranks/size, mostPerHost)
		if placesByValue[c.value] >= fullPlaces {
			// A smaller last place needs room as well, which only a real search can show.
			return w.ranks%size == 0 || p.fit(q, w.request()) != nil
		}
	}
	return false
}

// fit returns the best layout for a request; nil if there is none.
func (p *pass) fit(q search, want request) *layout {
	q = p.restrain(q)
	if q.w.gang != nil {
		return p.fitGang(q)
	}
	offers := p.offers(q, want)
	seats := p.seatsFor(q.w, offers, want)
	if seats == nil {
		return nil
	}
	return layOut(p.avoidTakenPort(q.w, seats, offers, want), want)
}

// offers returns an offer for each host with room for a rank. They are sorted by the value of the
// label `same`, and then in the order of the hosts. They are valid until the next call.
func (p *pass) offers(q search, want request) []*offer {
	w := q.w
	past := p.pastOf(w)
	hosts := q.hosts
	if len(w.Reserved) > 0 {
		hosts = append(p.reservedFor(w), hosts...)
	}
	p.visited += len(hosts)
	p.offerBuffer = slices.Grow(p.offerBuffer[:0], len(hosts))
	for _, c := range hosts {
		room := q.room(c.node)
		places := 0
		if len(w.Places) > 0 {
			own := past.places[c.node]
			switch {
			case want.anew: // w gives up its places, and may use their room again
				room = room.Plus(own.room).Min(c.size)
			case w.demand.Same != "" && c.value != past.value:
				continue
			default:
				places = own.count
			}
		}
		ranks := q.restraints.ranksIn(w, c.node, room)
		if ranks == 0 {
			continue
		}
		o := offer{feasibleHost: c, room: ranks, places: places}
		if c.reserved {
			o.near = p.levels + 2 // nearer than any host of the pool
		} else {
			o.cost = past.costOf(c.node)
			o.near = p.nearness(&past, c.node)
			o.slack = int64(ranks)<<32 + room.Slots // by the ranks that fit, then by the slots
			if q.slack != nil {
				o.slack = q.slack(w, c.node)
			}
		}
		p.offerBuffer = append(p.offerBuffer, o)
	}
	offers := make([]*offer, len(p.offerBuffer))
	for i := range offers {
		offers[i] = &p.offerBuffer[i]
	}
	if w.demand.Same != "" {
		slices.SortStableFunc(offers, func(a, b *offer) int { return a.value - b.value })
	}
	return offers
}

// cheapestSeats returns the best seats among the cheapest offers that suffice; nil if all offers
// together do not suffice.
func (p *pass) cheapestSeats(w *world, offers []*offer, want request) []seat {
	var costs []int
	for _, o := range offers {
		if !slices.Contains(costs, o.cost) {
			costs = append(costs, o.cost)
		}
	}
	slices.Sort(costs)
	for i, cost := range costs {
		cheap := offers
		if i < len(costs)-1 {
			cheap = slices.DeleteFunc(slices.Clone(offers), func(o *offer) bool { return o.cost > cost })
		}
		var b bestSeats
		for from, to := 0, 0; from < len(cheap); from = to { // once for each value of the label `same`
			for to < len(cheap) && cheap[to].value == cheap[from].value {
				to++
			}
			p.arrangeSeats(&b, cheap[from:to], want, fsm.MayShareHosts(w.Record))
		}
		if b.seats != nil {
			return p.leaveGPUHosts(w, b.seats, cheap, want)
		}
	}
	return nil
}

// past is what a world prefers because of the hosts that it has or had.
type past struct {
	places map[*node]ownPlaces // its present places
	value  int                 // the value of the label `same` on the host of its first place
	// known has the level and the number of each domain of its hosts. For a world without hosts,
	// those are the hosts that it gave up last.
	known     map[[2]int]bool
	failures  map[string]int // the cost of its failures, by the name of the host
	wantsGPUs bool           // it asks for GPUs, has some, or would get some on a former host
}

// ownPlaces sums up the places of a world on one host.
type ownPlaces struct {
	count int
	room  fsm.Room
}

func (p *pass) pastOf(w *world) past {
	rec := w.Record
	a := past{wantsGPUs: w.demand.Each.GPUs+w.Held.GPUs > 0}
	if len(w.Places)+len(rec.FormerHosts)+len(rec.EarlierCauses)+len(w.Suspects.Hosts) == 0 {
		return a
	}
	a.places = map[*node]ownPlaces{}
	a.known = map[[2]int]bool{}
	a.failures = failureCostsOf(w)
	noteDomains := func(n *node) {
		for level := range p.levels + 1 {
			a.known[[2]int{level, p.domainOf(n, level)}] = true
		}
	}
	for i, place := range w.Places {
		n := p.nodeOf(place.Host)
		if n == nil {
			continue
		}
		noteDomains(n)
		own := a.places[n]
		a.places[n] = ownPlaces{count: own.count + 1, room: own.room.Plus(place.Room)}
		if i == 0 {
			value, _ := w.demand.Suits(n.Record, n.Labels)
			a.value = p.valueOf(value)
		}
	}
	if len(w.Places) > 0 {
		return a
	}
	for _, number := range rec.FormerHosts {
		if n := p.nodeOf(number); n != nil {
			noteDomains(n)
			a.wantsGPUs = a.wantsGPUs || w.eachOn(n).GPUs > 0
		}
	}
	return a
}

// These are the parts of the cost of an offer, as the opening of this file lists them.
const (
	costOfPool     = 1
	costOfGPUs     = 1
	costOfFailures = 2
)

// failureCostsOf returns the cost of the failures of w and its array, by the name of the host.
func failureCostsOf(w *world) map[string]int {
	rec := w.Record
	costs := map[string]int{}
	for _, name := range w.Suspects.Hosts {
		costs[name] = costOfFailures
	}
	for i, cause := range rec.EarlierCauses {
		if fsm.FailuresOn(rec, cause.Machine) < fsm.FailuresToMove {
			continue
		}
		costs[cause.Machine] = costOfFailures
		if i == len(rec.EarlierCauses)-1 {
			costs[cause.Machine] += costOfFailures
		}
	}
	return costs
}

// costOf returns the cost of a host of the pool.
func (a *past) costOf(n *node) int {
	cost := costOfPool
	if a.wantsGPUs != (n.size.GPUs > 0) {
		cost += costOfGPUs
	}
	if len(a.failures) > 0 {
		cost += a.failures[n.Name]
	}
	return cost
}

// nearness returns on how many levels a host is in a domain of a.known. The result is greatest for
// the world's own hosts.
func (p *pass) nearness(a *past, n *node) (levels int) {
	for len(a.known) > 0 && levels <= p.levels && a.known[[2]int{levels, p.domainOf(n, levels)}] {
		levels++
	}
	return levels
}

// avoidTakenPort returns seats whose first host has the master port of w free, if it can. It
// reorders the seats, or else searches among the hosts on which the port is free. It may overwrite
// seats and offers.
func (p *pass) avoidTakenPort(w *world, seats []seat, offers []*offer, want request) []seat {
	port := w.Record.Spec.GetExec().GetMasterPort()
	if port == 0 {
		return seats
	}
	if want.sizes != nil && want.firstRanks[0] != 0 { // rank 0 is not part of the request
		return seats
	}
	isTaken := func(o *offer) bool { return p.isPortTaken(o.node, port, w) }
	firstFree := slices.IndexFunc(seats, func(s seat) bool { return !isTaken(s.offer) })
	if firstFree < 0 {
		if others := p.seatsFor(w, slices.DeleteFunc(offers, isTaken), want); others != nil {
			return others
		}
		return seats
	}
	// Beyond MaxUnequalPlaces the order stays, since only the last place may then be smaller.
	if firstFree > 0 && len(seats) <= fsm.MaxUnequalPlaces {
		// The domains of that host come first with it, so that ranks stay contiguous in each domain.
		first := seats[firstFree].node
		slices.SortStableFunc(seats, func(a, b seat) int {
			return p.sharedLevels(first, b.node) - p.sharedLevels(first, a.node)
		})
	}
	return seats
}

type hostPort struct{ host, port uint32 }

// isPortTaken reports whether rank 0 of a world other than w has a port on a host. The first call
// fills p.ports.
func (p *pass) isPortTaken(n *node, port uint32, w *world) bool {
	if p.ports == nil {
		p.ports = map[hostPort]uint64{}
		for _, running := range p.running {
			p.notePort(running)
		}
	}
	generation := p.ports[hostPort{n.Record.Number, port}]
	return generation != 0 && generation != w.generation
}

// notePort adds the master port of a running world to p.ports, if that cache exists and rank 0 has
// a host.
func (p *pass) notePort(w *world) {
	port := max(w.Record.Spec.GetExec().GetMasterPort(), w.Record.MasterPort)
	if p.ports != nil && port != 0 && w.Places[0].Place == 0 {
		p.ports[hostPort{w.Places[0].Host, port}] = w.generation
	}
}
