package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// This is EASY backfill. The first world that does not fit gets the hosts on which it can start
// earliest, by the time limits of running worlds. Later worlds may use that room only if they end
// before. Each pass reserves anew, and the room of the last one is still there, so the time never
// gets later by backfill.

// maxReservations bounds the reservations of hosts. Further ones are for parts of the pool that the
// earlier worlds cannot use.
const maxReservations = fsm.MaxLenders

// reservation is room that is kept for a world.
type reservation struct {
	world *world
	// atNs is when it can start, or never if the worlds in its way have no limit.
	atNs int64
	// ending are the running worlds that have ended by then.
	ending []*world
	// victims is set if the world can only preempt those at that time, and starts later.
	victims []*world
	// guessNs stands in for a time that is never: worlds whose limits end by then may use the room.
	guessNs int64

	// These are only set for hosts.
	layout *layout
	spare  map[*node]fsm.Room // what the hosts of the layout have left over at that time
	lender uint64             // the generation of the world; 0 if the room is not lent
	under  *reservation       // in node.kept: the earlier one on the same host
}

// outlasts reports whether a world that ends at a time is gone when the room is needed. 0 is the
// end of a world that no reservation binds.
func (r *reservation) outlasts(endNs int64) bool {
	return (endNs <= r.guessNs || r.atNs != never && endNs <= r.atNs) && (r.under == nil || r.under.outlasts(endNs))
}

// countsOn reports whether the room of v may be part of a reservation, which may be nil.
func (r *reservation) countsOn(v *world) bool {
	return r != nil && (r.victims == nil && (v.endNs <= r.atNs || len(v.lenders) > 0 && slices.ContainsFunc(r.ending, v.is)) ||
		slices.ContainsFunc(r.victims, v.is) || r.under.countsOn(v))
}

func (v *world) is(o *world) bool { return v.generation == o.generation }

// addSpare lets reserved hosts spare the room of a world that leaves unexpectedly, or with by = -1
// takes it back.
func (p *pass) addSpare(v *world, by int) {
	for _, place := range v.Places {
		if n := p.nodeOf(place.Host); n != nil && n.kept != nil && !n.kept.countsOn(v) {
			n.spare = n.spare.Plus(place.Room.Times(by))
		}
	}
}

// reserve keeps room for a world that waits for a reason, if it is the first. It returns the reason
// with what it has decided.
func (p *pass) reserve(w *world, v *verdict, why *reason) *reason {
	isOverdue, tried := p.isOverdue(w) || p.isPromoted(w), &v.cannotReserve[0]
	if isOverdue {
		tried = &v.cannotReserve[1]
	}
	if *tried || w.onlyReserved {
		return why
	}
	*tried = true // if this one gets a reservation, the others of its kind come after it
	var r *reservation
	switch {
	case why.kind == lacksRoom:
		r = p.reserveHosts(w, v, isOverdue, 0)
	case why.limit.PerUser:
		if isOverdue && p.everFits(w, v) {
			p.keepForOwner(w, v.team, why.need)
		}
	case why.kind == overLimit && v.team.kept == nil && p.everFits(w, v):
		r = p.awaitTeam(w, v, why.need, isOverdue)
	}
	if r == nil {
		return why
	}
	return p.withReservation(w, why, r)
}

func (p *pass) withReservation(w *world, why *reason, r *reservation) *reason {
	reserved := *why
	reserved.isReserved, reserved.startsNs = true, r.atNs
	if _, isSure := p.restraintsToReserve(w); !isSure {
		reserved.startsNs = never
	}
	if r.victims != nil {
		reserved.startsNs, reserved.awaitsMinRun = never, true
	}
	return &reserved
}

// awaitTeam keeps room within its team for a world that waits for that. A team at its limit must
// not keep hosts from others. But backfill must not cost a world its hosts, so it gets a
// reservation if only worlds that have started during its wait are in its way.
func (p *pass) awaitTeam(w *world, v *verdict, need fsm.Room, isOverdue bool) *reservation {
	t := v.team
	if t.kept != nil || w.exceeds(t.limits, t.held, need).PerUser {
		return nil
	}
	if p.reserveInTeam(w, t, need, nil, isOverdue); t.kept == nil || t.kept.atNs == never {
		return nil
	}
	held := t.held
	for _, o := range p.limited() {
		isLater := o.placedNs == 0 || o.placedNs > w.Record.AttemptSinceNs // 0 if this pass has placed it
		if isLater && o.team == w.team {
			held = held.With(o.Record, o.Held.Times(-1))
		}
	}
	if w.exceeds(t.limits, held, need) != (fsm.Limit{}) {
		return nil
	}
	return p.reserveHosts(w, v, false, t.kept.atNs)
}

// everFits reports whether w would fit if all hosts were idle.
func (p *pass) everFits(w *world, v *verdict) bool {
	if v.everFits == nil {
		fits := p.fits(search{w: w, hosts: v.choice.all, room: idleView})
		v.everFits = &fits
	}
	return *v.everFits
}

// reserveHosts returns the reservation that it has made for w, if any. teamNs is when its team has
// room; 0 if that is now.
func (p *pass) reserveHosts(w *world, v *verdict, isOverdue bool, teamNs int64) *reservation {
	c := v.choice
	if c.reservations != len(p.reservations) {
		c.uncontested = slices.DeleteFunc(slices.Clone(c.uncontested), func(one feasibleHost) bool { return one.contested })
		c.reservations = len(p.reservations)
	}
	q := search{w: w, hosts: c.uncontested, room: idleView}
	if len(p.reservations)-p.prospects == maxReservations || len(q.hosts) == 0 {
		return nil
	}
	if q.restraints, _ = p.restraintsToReserve(w); !p.fits(q) {
		return nil
	}
	q.room = p.freedView
	p.inheritLoans(w)
	r := p.earliest(q, p.limitedFor(w), teamNs, func([]*world) bool { return true })
	if r == nil && isOverdue {
		r = p.likeliest(q)
	}
	if r == nil {
		return nil
	}
	if why := v.team.refuses(w, r.layout.total(w), r.layout.givesUp(w), 0); why != nil && teamNs == 0 { // its slots would bring GPUs
		return p.awaitTeam(w, v, why.need, isOverdue)
	}
	if p.pool.lends {
		r.lender = w.generation
	}
	p.keepReserved(w, v.team, r, isOverdue)
	for _, one := range q.hosts {
		one.contested = one.contested || one.size.Fit(w.eachOn(one.node)) > 0
	}
	return r
}

// keepReserved keeps the room of a reservation from later worlds, on its hosts and in its team.
func (p *pass) keepReserved(w *world, t *team, r *reservation, isOverdue bool) {
	if r.world = w; r.victims == nil {
		p.recall(w, r)
	}
	p.reserveInTeam(w, t, r.layout.total(w), r, isOverdue)
	for n, room := range r.spare {
		kept := *r
		kept.under = n.kept
		n.kept, n.spare, n.contested = &kept, room, true
	}
	p.reservations = append(p.reservations, r)
}

// limited returns the running worlds whose ends are known, earliest first.
func (p *pass) limited() []*world {
	n, _ := slices.BinarySearchFunc(p.running, int64(never), func(w *world, ns int64) int { return cmp.Compare(w.endNs, ns) })
	return p.running[:n]
}

// earliest returns the room that is free first, from a time on, as some worlds end in their order;
// nil if they never make room. allows must also hold for those that have ended.
func (p *pass) earliest(q search, worlds []*world, fromNs int64, allows func(gone []*world) bool) *reservation {
	ending := without{p: p, worlds: worlds}
	defer ending.set(0)
	isEnough := func() bool { return allows(worlds[:ending.gone]) && p.fits(q) }
	if len(worlds) == 0 || !ending.fewest(isEnough) || ending.gone == 0 && fromNs == 0 {
		return nil
	}
	atNs := max(fromNs, p.nowNs)
	if ending.gone > 0 {
		atNs = max(atNs, worlds[ending.gone-1].endNs)
	}
	for ending.gone < len(worlds) && worlds[ending.gone].endNs <= atNs {
		ending.set(ending.gone + 1)
	}
	q.slack = freeRanks // it keeps little of what is free now
	l := p.fit(q, q.w.request())
	if l == nil {
		return nil
	}
	return &reservation{atNs: atNs, ending: slices.Clone(worlds[:ending.gone]), layout: l, spare: p.spareBeside(q.w, l)}
}

// spareBeside returns what the hosts of a layout have left over in the freed view.
func (p *pass) spareBeside(w *world, l *layout) map[*node]fsm.Room {
	spare := l.byNode(w)
	for n, room := range spare {
		spare[n] = unreserved(p.freedView, never)(n).Minus(room)
	}
	return spare
}

func freeRanks(w *world, n *node) int64 { return int64(n.free.Fit(w.eachOn(n))) }

func mostFreeFirst(w *world, n *node) int64 { return -freeRanks(w, n) }

func compareRooms(a, b fsm.Room) int {
	return cmp.Or(cmp.Compare(a.GPUs, b.GPUs), cmp.Compare(a.Slots, b.Slots),
		cmp.Compare(a.Memory, b.Memory), cmp.Compare(a.MilliCPUs, b.MilliCPUs))
}

// reserveInTeam keeps some room within the limits of a team for its first world, so that its later
// ones do not take that. r is the world's reservation of hosts; nil if it waits for the limits.
func (p *pass) reserveInTeam(w *world, t *team, need fsm.Room, r *reservation, isOverdue bool) {
	allows := func(held fsm.Holding) bool { return w.exceeds(t.limits, held, need) == fsm.Limit{} }
	if t.limits == nil || t.kept != nil || !allows(fsm.Holding{}) {
		return
	}
	kept, then := &reservation{world: w, atNs: never}, t.held
	if r != nil {
		kept.atNs = r.atNs
	}
	for _, v := range p.limited() {
		isLater := kept.atNs != never && v.endNs > kept.atNs
		if isLater || r != nil && r.atNs == never {
			break
		}
		if v.team == w.team && (!t.isOfOwner || w.hasOwnerOf(v)) {
			kept.ending, then = append(kept.ending, v), then.With(v.Record, v.Held.Times(-1))
			if kept.atNs == never && allows(then) {
				kept.atNs = max(v.endNs, p.nowNs)
			}
		}
	}
	if kept.atNs == never {
		if kept.ending, then = nil, t.held; !isOverdue {
			return
		}
		kept.guessNs = p.guessFor(w)
	}
	t.kept, t.then = kept, w.addTo(then, need)
}

// Delays reports whether a running world would delay a reservation if it had another time limit.
func (r *Result) Delays(generation uint64, limitNs int64) bool {
	p := r.pass
	if p == nil {
		return false
	}
	i := slices.IndexFunc(p.running, func(w *world) bool { return w.generation == generation })
	if i < 0 {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w := p.running[i]
	endNs := w.endWith(lengthOf(w.Record, limitNs, p.settings))
	outlives := func(kept *reservation) bool {
		switch {
		case kept == nil || w.Record.Preemption != nil || slices.ContainsFunc(p.loans[kept.lender], w.is):
			return false
		case kept.atNs == never: // its limit may have let it start in that room
			return w.Record.PlacedNs > kept.world.attemptSinceNs && endNs > max(w.endNs, kept.guessNs)
		}
		return endNs > kept.atNs && slices.ContainsFunc(kept.ending, w.is)
	}
	for _, kept := range p.reservations {
		if outlives(kept) && slices.ContainsFunc(w.Places, func(place fsm.PoolPlace) bool {
			n := p.nodeOf(place.Host)
			return n != nil && slices.Contains(kept.layout.nodes, n) && !n.spare.Covers(place.Room)
		}) {
			return true
		}
	}
	delays := func(t *team) bool {
		return t != nil && outlives(t.kept) && (t.awaits(w) || t.kept.atNs != never && t.keepsFrom(w, w.Held, endNs))
	}
	t := p.teams[w.team]
	return t != nil && (delays(t) || delays(t.keptFor[w.Record.Owner]))
}
