package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// request is the places that a world wants.
type request struct {
	anew  bool // it gives up those that it has
	ranks int
	// The first rank and the size of each; nil if the scheduler divides the ranks.
	firstRanks []uint32
	sizes      []int
}

// vacantRequest is for the places without a host.
func (w *world) vacantRequest() request {
	return w.requestFor(len(w.Vacant), func(i int) uint32 { return w.Vacant[i] })
}

// wholeRequest is for all ranks.
func (w *world) wholeRequest() request {
	whole := request{ranks: int(fsm.Size(w.Record.Spec))}
	if !w.Record.ProcsPerHostChosen {
		whole = w.requestFor(int(fsm.PlacesOf(w.Record)), func(i int) uint32 { return uint32(i) })
	}
	whole.anew = true
	return whole
}

// request is for all ranks if the world may start anew.
func (w *world) request() request {
	if w.Anew {
		return w.wholeRequest()
	}
	return w.vacantRequest()
}

func (w *world) requestFor(places int, place func(i int) uint32) (want request) {
	for i := range places {
		from, to := fsm.RanksOf(w.Record, place(i))
		want.firstRanks, want.sizes, want.ranks = append(want.firstRanks, from), append(want.sizes, int(to-from)), want.ranks+int(to-from)
	}
	return want
}

// offer is the room of a host for one world.
type offer struct {
	feasibleHost
	room   int // ranks that fit
	places int // that the world has there already
	// Preferences: offers with the least cost that suffice, then near ones, then those with little
	// slack.
	cost, near int
	slack      int64

	units        int // what it adds to a pick
	taken, given int // ranks and places in the layout that is being made
}

// seat is a place on its host.
type seat struct {
	*offer
	ranks int
}

// layout is a host for each place of a request, in the order of the ranks.
type layout struct {
	request
	nodes []*node
	// A gang has parts in place of a request, by generation. Its nodes are those of all parts.
	parts []part
}

// eachPlace calls visit with the room of each place on its host.
func (l *layout) eachPlace(w *world, visit func(*node, fsm.Room)) {
	for _, part := range l.parts {
		part.eachPlace(part.w, visit)
	}
	for i, size := range l.sizes {
		visit(l.nodes[i], w.eachOn(l.nodes[i]).Times(size))
	}
}

// byNode returns the room that the layout takes on each host.
func (l *layout) byNode(w *world) map[*node]fsm.Room {
	rooms := make(map[*node]fsm.Room, len(l.nodes))
	l.eachPlace(w, func(n *node, r fsm.Room) { rooms[n] = rooms[n].Plus(r) })
	return rooms
}

// total returns the room of all its places.
func (l *layout) total(w *world) (sum fsm.Room) {
	if w.gang != nil {
		return totalOf(l.parts)
	}
	l.eachPlace(w, func(_ *node, r fsm.Room) { sum = sum.Plus(r) })
	return sum
}

// givesUp returns what the world no longer holds with this layout.
func (l *layout) givesUp(w *world) fsm.Room {
	if l.anew {
		return w.Held
	}
	return fsm.Room{}
}

func (p *pass) message(w *world, l *layout) *musterv1.Place {
	m := &musterv1.Place{Generation: w.generation, Attempt: w.Record.Attempt, Number: p.number, FirstRanks: l.firstRanks, Anew: l.anew}
	for _, n := range l.nodes {
		m.Hosts = append(m.Hosts, n.Record.Number)
	}
	return m
}

// best keeps the best seats that it has been shown.
type best struct {
	seats []seat
	score []int
}

// rate shows seats to b. flawed ones are unequal or share hosts, which some programs cannot bear.
// After that come the fewest domains of each level, the hosts that the world knows, and the least
// room to choose from.
func (p *pass) rate(b *best, seats []seat, flawed bool, room int) {
	if seats == nil {
		return
	}
	slices.SortStableFunc(seats, func(x, y seat) int { return x.index - y.index })
	score := make([]int, p.levels+4)
	if flawed {
		score[0] = 1
	}
	for i, s := range seats {
		for level := range p.levels + 1 {
			if i == 0 || p.domainOf(s.node, level) != p.domainOf(seats[i-1].node, level) {
				score[1+level]++
			}
		}
		score[p.levels+2] -= s.near
	}
	score[p.levels+3] = room
	if b.seats == nil || slices.Compare(score, b.score) < 0 {
		b.seats, b.score = seats, score
	}
}

// arrange finds seats among offers that may run a world together, and shows them to b.
func (p *pass) arrange(b *best, offers []*offer, want request, mayShare bool) {
	room, largest := 0, 0
	for _, o := range offers {
		room, largest = room+o.room, max(largest, o.room)
	}
	if room < want.ranks {
		return
	}
	if want.sizes != nil {
		seats := p.seat(offers, want.sizes, mayShare)
		p.rate(b, seats, slices.ContainsFunc(seats, func(s seat) bool { return s.places+s.given > 1 }), room)
		return
	}
	isEqual := false
	for size := min(largest, want.ranks); size > 0 && (!isEqual || p.levels > 0); size-- {
		if want.ranks%size == 0 && want.ranks/size <= len(offers) {
			seats := p.seat(offers, slices.Repeat([]int{size}, want.ranks/size), false)
			p.rate(b, seats, false, room)
			if isEqual = isEqual || seats != nil; len(seats) == 1 {
				break
			}
		}
	}
	if !isEqual {
		p.rate(b, p.seatUnequally(offers, want.ranks), true, room)
	}
}

// seat gives places of some sizes to different hosts, the large ones first. If there are too few
// and mayShare is true, hosts take further places in turn. It returns nil if they do not fit.
func (p *pass) seat(offers []*offer, sizes []int, mayShare bool) (seats []seat) {
	for _, o := range offers {
		o.units, o.taken, o.given = 1, 0, 0
	}
	sizes = slices.SortedFunc(slices.Values(sizes), func(a, b int) int { return b - a })
	able := make([]*offer, 0, len(offers))
	for len(sizes) > 0 {
		size, need, fewest := sizes[0], 1, -1
		for need < len(sizes) && sizes[need] == size {
			need++
		}
		for _, o := range offers {
			places := o.places + o.given
			if o.room-o.taken < size || places > 0 && (!mayShare || o.reserved) || fewest >= 0 && places > fewest {
				continue
			}
			if places != fewest {
				able, fewest = able[:0], places
			}
			able = append(able, o)
		}
		if fewest < 0 || len(able) < need && !mayShare {
			return nil
		}
		chosen := able
		if len(able) > need {
			chosen = p.pick(able, 0, need)
		}
		for _, o := range chosen {
			o.taken, o.given, seats = o.taken+size, o.given+1, append(seats, seat{o, size})
		}
		sizes = sizes[len(chosen):]
	}
	return seats
}

// seatUnequally divides the ranks among few hosts, as evenly as their room allows. It returns nil
// if a world cannot have that many unequal places.
func (p *pass) seatUnequally(offers []*offer, ranks int) (seats []seat) {
	for _, o := range offers {
		o.units = o.room
	}
	chosen := slices.Clone(p.pick(offers, 0, ranks))
	slices.SortFunc(chosen, func(a, b *offer) int { return cmp.Or(a.room-b.room, b.index-a.index) })
	left := ranks
	for i, o := range chosen {
		size := min(o.room, left/(len(chosen)-i))
		seats, left = append(seats, seat{o, size}), left-size
	}
	if len(seats) <= fsm.MaxUnequalPlaces {
		return seats
	}
	for size := chosen[len(chosen)-1].room; size > 1; size-- { // only the last place may be smaller then
		if regular := p.seat(offers, slices.Repeat([]int{size}, (ranks+size-1)/size), false); regular != nil {
			slices.SortFunc(regular, func(x, y seat) int { return x.index - y.index })
			regular[len(regular)-1].ranks = ranks - size*(len(regular)-1)
			return regular
		}
	}
	return nil
}

// layOut turns seats into the places of a request. They keep their order if their hosts have room
// for that.
func layOut(seats []seat, want request) *layout {
	l := &layout{request: want}
	if want.sizes == nil {
		first := 0
		for _, s := range seats {
			l.nodes, l.firstRanks, l.sizes = append(l.nodes, s.node), append(l.firstRanks, uint32(first)), append(l.sizes, s.ranks)
			first += s.ranks
		}
		return l
	}
	for _, s := range seats {
		s.taken = 0
	}
	inOrder := true
	for i, s := range seats {
		s.taken += want.sizes[i]
		l.nodes, inOrder = append(l.nodes, s.node), inOrder && s.taken <= s.room
	}
	if inOrder {
		return l
	}
	bySize := map[int][]*node{}
	for _, s := range seats {
		bySize[s.ranks] = append(bySize[s.ranks], s.node)
	}
	for i, size := range want.sizes {
		l.nodes[i], bySize[size] = bySize[size][0], bySize[size][1:]
	}
	return l
}
