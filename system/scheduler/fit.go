package scheduler

import (
	"math"
	"slices"

	"muster/fsm"
)

// The costs of an offer add up. A world takes dearer ones only if the cheaper ones do not suffice.
const (
	costOfPool     = 1 // it is not reserved for the world
	costOfGPUs     = 1 // it has GPUs that the world does not want, or lacks those that its other hosts have
	costOfFailures = 2 // the world has failed there twice; once more if it has done so last
)

// search is the question whether and where a world fits.
type search struct {
	w     *world
	hosts []feasibleHost // of the pool; those that are reserved for w count anyway
	room  view
	// slack orders hosts that are otherwise alike; nil prefers the fullest.
	slack      func(*world, *node) int64
	restraints restraints
}

// fits reports whether there is a layout. For most worlds it only counts.
func (p *pass) fits(q search) bool {
	q = p.restrain(q)
	w := q.w
	if w.gang != nil {
		d := p.divide(q, w.gang.groups)
		return d.fits && d.places() <= maxGangPlaces
	}
	if !w.isPlain() {
		return p.fit(q, w.request()) != nil
	}
	size, perHost := max(int(w.perHost), 1), math.MaxInt
	if w.perHost > 0 && w.distinct {
		perHost = 1
	}
	need := w.ranks / size
	p.placeBuffer = append(p.placeBuffer[:0], make([]int, len(p.values)+1)...)
	places := p.placeBuffer
	for _, c := range q.hosts {
		if ranks := q.restraints.ranksIn(w, c.node, q.room(c.node)); ranks >= size {
			if places[c.value] += min(ranks/size, perHost); places[c.value] >= need {
				return w.ranks%size == 0 || p.fit(q, w.request()) != nil // a smaller place needs room as well
			}
		}
	}
	return false
}

// fit returns the best layout for a request; nil if there is none.
func (p *pass) fit(q search, want request) *layout {
	if q = p.restrain(q); q.w.gang != nil {
		return p.fitGang(q)
	}
	offers := p.offers(q, want)
	seats := p.cheapest(q.w, offers, want)
	port := q.w.Record.Spec.GetExec().GetMasterPort()
	if seats != nil && port != 0 && (want.sizes == nil || want.firstRanks[0] == 0) {
		isBusy := func(o *offer) bool { return p.listens(o.node, port, q.w) }
		if i := slices.IndexFunc(seats, func(s seat) bool { return !isBusy(s.offer) }); i > 0 && len(seats) <= fsm.MaxUnequalPlaces {
			first := seats[i].node // its domains come first, so ranks stay contiguous in each
			slices.SortStableFunc(seats, func(a, b seat) int { return p.sharedLevels(first, b.node) - p.sharedLevels(first, a.node) })
		} else if i < 0 {
			if others := p.cheapest(q.w, slices.DeleteFunc(offers, isBusy), want); others != nil {
				seats = others
			}
		}
	}
	if seats == nil {
		return nil
	}
	return layOut(seats, want)
}

// cheapest returns the best seats among the cheapest offers that suffice.
func (p *pass) cheapest(w *world, offers []*offer, want request) []seat {
	var costs []int
	for _, o := range offers {
		if !slices.Contains(costs, o.cost) {
			costs = append(costs, o.cost)
		}
	}
	slices.Sort(costs)
	for i, cost := range costs {
		some := offers
		if i < len(costs)-1 {
			some = slices.DeleteFunc(slices.Clone(offers), func(o *offer) bool { return o.cost > cost })
		}
		var b best
		for from, to := 0, 0; from < len(some); from = to {
			for to < len(some) && some[to].value == some[from].value {
				to++
			}
			p.arrange(&b, some[from:to], want, fsm.MayShareHosts(w.Record))
		}
		if b.seats != nil {
			return p.leaveGPUHosts(w, b.seats, some, want)
		}
	}
	return nil
}

// offers returns those of the hosts with room for a rank, by the value of the label `same`. They
// are valid until the next call.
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
		var own ownPlaces
		if len(w.Places) > 0 {
			if own = past.places[c.node]; want.anew {
				room, own.count = room.Plus(own.room).Min(c.size), 0
			} else if w.demand.Same != "" && c.value != past.value {
				continue
			}
		}
		ranks := q.restraints.ranksIn(w, c.node, room)
		if ranks == 0 || fsm.LacksUser(w.Record, c.Record.Number) {
			continue
		}
		o := offer{feasibleHost: c, room: ranks, places: own.count}
		switch {
		case c.reserved:
			o.near = p.levels + 2
		case q.slack != nil:
			o.cost, o.near, o.slack = past.costOf(c.node), p.nearness(&past, c.node), q.slack(w, c.node)
		default:
			o.cost, o.near, o.slack = past.costOf(c.node), p.nearness(&past, c.node), int64(ranks)<<32+room.Slots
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

// past is what a world prefers because of the hosts that it has or had.
type past struct {
	places    map[*node]ownPlaces
	value     int             // of the label `same` on those hosts
	known     map[[2]int]bool // levels and numbers of the domains of present and former hosts
	failures  map[string]int  // costs, by name of the host
	wantsGPUs bool
}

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
	a.places, a.known, a.failures = map[*node]ownPlaces{}, map[[2]int]bool{}, map[string]int{}
	know := func(n *node) {
		for level := range p.levels + 1 {
			a.known[[2]int{level, p.domainOf(n, level)}] = true
		}
	}
	for i, place := range w.Places {
		if n := p.nodeOf(place.Host); n != nil {
			know(n)
			a.places[n] = ownPlaces{a.places[n].count + 1, a.places[n].room.Plus(place.Room)}
			if i == 0 {
				value, _ := w.demand.Suits(n.Record, n.Labels)
				a.value = p.valueOf(value)
			}
		}
	}
	for _, number := range rec.FormerHosts {
		if n := p.nodeOf(number); n != nil && len(w.Places) == 0 {
			know(n)
			a.wantsGPUs = a.wantsGPUs || w.eachOn(n).GPUs > 0
		}
	}
	for _, name := range w.Suspects.Hosts {
		a.failures[name] = costOfFailures
	}
	for i, c := range rec.EarlierCauses {
		if fsm.FailuresOn(rec, c.Machine) >= fsm.FailuresToMove {
			if a.failures[c.Machine] = costOfFailures; i == len(rec.EarlierCauses)-1 {
				a.failures[c.Machine] += costOfFailures
			}
		}
	}
	return a
}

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

// nearness returns on how many levels a host shares a domain with one that the world knows.
func (p *pass) nearness(a *past, n *node) (levels int) {
	for len(a.known) > 0 && levels <= p.levels && a.known[[2]int{levels, p.domainOf(n, levels)}] {
		levels++
	}
	return levels
}

type hostPort struct{ host, port uint32 }

// listens reports whether rank 0 of another world than w has a port on a host.
func (p *pass) listens(n *node, port uint32, w *world) bool {
	if p.ports == nil {
		p.ports = map[hostPort]uint64{}
		for _, running := range p.running {
			p.notePort(running)
		}
	}
	generation := p.ports[hostPort{n.Record.Number, port}]
	return generation != 0 && generation != w.generation
}

func (p *pass) notePort(w *world) {
	port := max(w.Record.Spec.GetExec().GetMasterPort(), w.Record.MasterPort)
	if p.ports != nil && port != 0 && w.Places[0].Place == 0 {
		p.ports[hostPort{w.Places[0].Host, port}] = w.generation
	}
}
