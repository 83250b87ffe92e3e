package scheduler

import (
	"cmp"
	"math"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file turns a request and some offers into a layout. On the way it uses seats: a seat is a
// number of ranks on a host, before it is known which ranks those are.
//
// arrangeSeats divides the ranks in the first of these ways that applies:
//
//  1. The request has places of given sizes. Each gets a host of its own. If there are too few
//     hosts and the world may share hosts, they take further places in turn.
//  2. The scheduler makes equal places on different hosts, as large as possible. With a topology
//     it also tries smaller places, which may fit in fewer domains. With whole hosts it does so
//     only if that takes no more hosts than the third way.
//  3. The scheduler makes unequal places on few hosts, as evenly as their room allows.
//
// pickOffers (topology.go) chooses the hosts for each way. If several sets of seats are found, the
// first of these that differs decides (rateSeats):
//
//  1. Seats without a flaw. The third way and shared hosts are flaws, since some programs cannot
//     bear them.
//  2. The fewest domains, from the widest level down to single hosts.
//  3. The seats that are nearest to the hosts which the world has or had.
//  4. The least room to choose from, which is the tightest value of the label `same`.
//  5. The seats that were found first.
//
// The ranks then follow the order of the hosts, as far as the sizes of the places allow (layOut).
//
// TestPlaces_InAnIdlePool has a case for each way.

// request is the places that a world wants.
type request struct {
	anew  bool // the world gives up the places that it has
	ranks int  // of all places together
	// wantsFewHosts is true if each place costs a whole host. Few hosts then beat equal places.
	wantsFewHosts bool
	// These have the first rank and the size of each place. They are nil if the scheduler divides the
	// ranks.
	firstRanks []uint32
	sizes      []int
}

// request returns the request for all ranks if w may start anew, and else for its vacant places.
func (w *world) request() request {
	if w.Anew {
		return w.wholeRequest()
	}
	return w.vacantRequest()
}

// wholeRequest returns the request for all ranks.
func (w *world) wholeRequest() request {
	whole := request{ranks: int(fsm.Size(w.Record.Spec)), wantsFewHosts: w.isWhole}
	if !w.Record.ProcsPerHostChosen { // the user has given the size of the places
		whole = w.requestFor(int(fsm.PlacesOf(w.Record)), func(i int) uint32 { return uint32(i) })
	}
	whole.anew = true
	return whole
}

// vacantRequest returns the request for the places without a host.
func (w *world) vacantRequest() request {
	return w.requestFor(len(w.Vacant), func(i int) uint32 { return w.Vacant[i] })
}

// requestFor returns the request for count places of w. place returns the number of each.
func (w *world) requestFor(count int, place func(i int) uint32) (want request) {
	for i := range count {
		from, to := fsm.RanksOf(w.Record, place(i))
		want.firstRanks = append(want.firstRanks, from)
		want.sizes = append(want.sizes, int(to-from))
		want.ranks += int(to - from)
	}
	return want
}

// offer is the room of a host for one world.
type offer struct {
	feasibleHost
	room   int // how many ranks fit
	places int // how many places the world has there already
	// A world prefers the offers with the least cost that suffice (fit.go). Among those it prefers
	// near offers, and then offers with little slack.
	cost, near int
	slack      int64

	// These change while seats are sought.
	units        int // what the offer adds to the need of pickOffers: one place, or its ranks
	taken, given int // the ranks and the places that it has got so far
}

// seat is a place on its host.
type seat struct {
	*offer
	ranks int
}

// bestSeats keeps the best seats that rateSeats has seen, with their score.
type bestSeats struct {
	seats []seat
	score []int
}

// arrangeSeats finds seats among offers that may run a world together, and keeps the best in b.
func (p *pass) arrangeSeats(b *bestSeats, offers []*offer, want request, mayShare bool) {
	room, largest := 0, 0
	for _, o := range offers {
		room += o.room
		largest = max(largest, o.room)
	}
	if room < want.ranks {
		return
	}
	if want.sizes != nil {
		seats := p.seatPlaces(offers, want.sizes, mayShare)
		sharesHosts := slices.ContainsFunc(seats, func(s seat) bool { return s.places+s.given > 1 })
		p.rateSeats(b, seats, sharesHosts, room)
		return
	}
	hasEqualSeats := false
	for size := min(largest, want.ranks); size > 0; size-- {
		wastesHosts := want.wantsFewHosts && want.ranks/size > (want.ranks+largest-1)/largest
		if want.ranks%size != 0 || want.ranks/size > len(offers) || wastesHosts {
			continue
		}
		seats := p.seatPlaces(offers, slices.Repeat([]int{size}, want.ranks/size), false)
		if seats == nil {
			continue
		}
		p.rateSeats(b, seats, false, room)
		hasEqualSeats = true
		if p.levels == 0 || len(seats) == 1 { // smaller places cannot be better
			break
		}
	}
	if !hasEqualSeats {
		p.rateSeats(b, p.seatUnequally(offers, want.ranks), true, room)
	}
}

// seatPlaces gives places of some sizes to different hosts, the large places first. If there are
// too few hosts and mayShare is true, hosts take further places in turn. It returns nil if the
// places do not fit.
func (p *pass) seatPlaces(offers []*offer, sizes []int, mayShare bool) (seats []seat) {
	for _, o := range offers {
		o.units = 1
		o.taken, o.given = 0, 0
	}
	sizes = slices.SortedFunc(slices.Values(sizes), func(a, b int) int { return b - a })
	able := make([]*offer, 0, len(offers))
	for len(sizes) > 0 { // in each round, a host gets at most one place of the largest size that is left
		size := sizes[0]
		need := 1
		for need < len(sizes) && sizes[need] == size {
			need++
		}
		able = leastUsedOffers(able, offers, size, mayShare)
		if len(able) == 0 {
			return nil
		}
		if len(able) < need && !mayShare {
			return nil
		}
		chosen := able
		if len(able) > need {
			chosen = p.pickOffers(able, 0, need)
		}
		for _, o := range chosen {
			o.taken += size
			o.given++
			seats = append(seats, seat{o, size})
		}
		sizes = sizes[len(chosen):]
	}
	return seats
}

// leastUsedOffers returns, of the offers that can take a further place of a size, those with the
// fewest places. The result overwrites buffer. A reserved host never takes a second place.
func leastUsedOffers(buffer, offers []*offer, size int, mayShare bool) []*offer {
	able := buffer[:0]
	fewest := math.MaxInt
	for _, o := range offers {
		places := o.places + o.given
		if o.room-o.taken < size || places > fewest {
			continue
		}
		if places > 0 {
			if !mayShare || o.reserved {
				continue
			}
		}
		if places < fewest {
			able = able[:0]
			fewest = places
		}
		able = append(able, o)
	}
	return able
}

// seatUnequally divides the ranks among few hosts, as evenly as their room allows. It returns nil
// if a world cannot have that many unequal places, and no regular division fits either.
func (p *pass) seatUnequally(offers []*offer, ranks int) (seats []seat) {
	for _, o := range offers {
		o.units = o.room
	}
	// The hosts with little room take their share first, and the others divide what is left. Among
	// equal hosts the earlier one comes last, and so gets the larger place.
	chosen := slices.Clone(p.pickOffers(offers, 0, ranks))
	slices.SortFunc(chosen, func(a, b *offer) int { return cmp.Or(a.room-b.room, b.index-a.index) })
	left := ranks
	for i, o := range chosen {
		size := min(o.room, left/(len(chosen)-i))
		seats = append(seats, seat{o, size})
		left -= size
	}
	if len(seats) <= fsm.MaxUnequalPlaces {
		return seats
	}
	return p.seatRegularly(offers, ranks, chosen[len(chosen)-1].room)
}

// seatRegularly divides the ranks into places of one size, of which only the last may be smaller.
// The record of a world need not list such places. It takes the first size from largest down to 2
// that fits, and returns nil if none does.
func (p *pass) seatRegularly(offers []*offer, ranks, largest int) []seat {
	for size := largest; size > 1; size-- {
		places := (ranks + size - 1) / size
		seats := p.seatPlaces(offers, slices.Repeat([]int{size}, places), false)
		if seats != nil {
			slices.SortFunc(seats, func(x, y seat) int { return x.index - y.index })
			seats[len(seats)-1].ranks = ranks - size*(len(seats)-1)
			return seats
		}
	}
	return nil
}

// rateSeats sorts seats, which may be nil, in the order of their hosts. It keeps them in b if they
// are better than the seats there. room is how many ranks fit in the offers that were considered.
func (p *pass) rateSeats(b *bestSeats, seats []seat, flawed bool, room int) {
	if seats == nil {
		return
	}
	slices.SortStableFunc(seats, func(x, y seat) int { return x.index - y.index })

	// The lower score wins, element by element. These are the indexes of its parts.
	const flawAt, domainsAt = 0, 1
	nearAt, roomAt := p.levels+2, p.levels+3
	score := make([]int, roomAt+1)
	if flawed {
		score[flawAt] = 1
	}
	for i, s := range seats {
		for level := range p.levels + 1 {
			if i == 0 || p.domainOf(s.node, level) != p.domainOf(seats[i-1].node, level) {
				score[domainsAt+level]++
			}
		}
		score[nearAt] -= s.near
	}
	score[roomAt] = room
	if b.seats == nil || slices.Compare(score, b.score) < 0 {
		b.seats, b.score = seats, score
	}
}

// layout is a host for each place of a request, in the order of the ranks.
type layout struct {
	request
	nodes []*node
	// A gang has parts in place of a request, by generation. Its nodes are those of all parts.
	parts []part
}

// layOut turns seats into the places of a request.
func layOut(seats []seat, want request) *layout {
	l := &layout{request: want}
	if want.sizes == nil { // each seat becomes a place of its size
		first := 0
		for _, s := range seats {
			l.nodes = append(l.nodes, s.node)
			l.firstRanks = append(l.firstRanks, uint32(first))
			l.sizes = append(l.sizes, s.ranks)
			first += s.ranks
		}
		return l
	}

	// The places go to the seats in their order, if each host has room for that.
	for _, s := range seats {
		s.taken = 0
	}
	fitsInOrder := true
	for i, s := range seats {
		l.nodes = append(l.nodes, s.node)
		s.taken += want.sizes[i]
		fitsInOrder = fitsInOrder && s.taken <= s.room
	}
	if fitsInOrder {
		return l
	}

	// Otherwise each place gets the next seat of its own size.
	bySize := map[int][]*node{}
	for _, s := range seats {
		bySize[s.ranks] = append(bySize[s.ranks], s.node)
	}
	for i, size := range want.sizes {
		l.nodes[i] = bySize[size][0]
		bySize[size] = bySize[size][1:]
	}
	return l
}

// eachPlace calls visit with the room of each place on its host.
func (l *layout) eachPlace(w *world, visit func(*node, fsm.Room)) {
	for _, part := range l.parts {
		part.eachPlace(part.w, visit)
	}
	for i, size := range l.sizes {
		visit(l.nodes[i], w.roomOn(l.nodes[i], size))
	}
}

// byNode returns the room that the layout takes on each host.
func (l *layout) byNode(w *world) map[*node]fsm.Room {
	rooms := make(map[*node]fsm.Room, len(l.nodes))
	l.eachPlace(w, func(n *node, r fsm.Room) { rooms[n] = rooms[n].Plus(r) })
	return rooms
}

// total returns the allocation of all places. For a gang it only includes the members that count
// toward the limits of their team.
func (l *layout) total(w *world) (sum fsm.Room) {
	if w.gang != nil {
		return totalOf(l.parts)
	}
	for i, size := range l.sizes {
		sum = sum.Plus(w.allocationOn(l.nodes[i], size))
	}
	return sum
}

// givesUp returns the room that w gives up for this layout.
func (l *layout) givesUp(w *world) fsm.Room {
	if l.anew {
		return w.Held
	}
	return fsm.Room{}
}

// placeMessage returns the message that gives w a layout.
func (p *pass) placeMessage(w *world, l *layout) *musterv1.Place {
	m := &musterv1.Place{
		Generation: w.generation, Attempt: w.Record.Attempt, Number: p.number, FirstRanks: l.firstRanks, Anew: l.anew,
	}
	for _, n := range l.nodes {
		m.Hosts = append(m.Hosts, n.Record.Number)
	}
	return m
}
