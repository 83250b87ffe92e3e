package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// Reservations implement EASY backfill. The first world that does not fit gets the hosts on which
// it can start earliest, by the time limits of running worlds. Later worlds may use that room only
// if they end before then. Each pass reserves anew, and the room of the last pass is still there,
// so backfill never makes the time later.
//
// The reason for which a world waits decides what it reserves (reserve):
//
//	room on hosts            hosts that no earlier world with a reservation could use, and the
//	                         same room within the limits of its team (reserveHosts)
//	the limit of its owner   room within that limit, once the world is overdue (owners.go)
//	a limit of its team      room within that limit, and hosts only if backfill has filled the
//	                         team (awaitTeam)
//	reserved room            nothing, since an earlier world comes first
//
// Only one world of a team reserves room within its limits. A world that would not even fit in an
// idle pool reserves nothing.
//
// If the worlds in the way have no time limits, the time of a reservation is never. A world only
// gets such a reservation once it is overdue, which means that it has waited for reserve-after, is
// promoted, or has lost a host or a GPU. Its hosts and its time are then estimates (estimate.go).
//
// Result.Delays checks whether another time limit for a running world would delay a reservation.
//
// Tests: TestBackfill_* and TestReservation_* in queue_test.go, TestDelays_*,
// TestPlan_BackfillNeverDelaysTheReservation. Script in fsm/testdata: hosts_backfill.txt.

// reservation is room that is kept for a world, on hosts or within the limits of a team.
type reservation struct {
	world *world
	// atNs is when the world can start, or never if the worlds in its way have no limit.
	atNs int64
	// ending are the running worlds that have ended by then.
	ending []*world
	// victims is only set in a prospect that waits for min-run. The world can preempt these at atNs,
	// and starts later.
	victims []*world
	// guessNs stands in for an atNs that is never. Worlds whose limits end by then may use the room.
	guessNs int64

	// These are only set for hosts.
	layout *layout
	spare  map[*node]fsm.Room // what the hosts of the layout have left over at atNs
	lender uint64             // the generation of the world; 0 if the room is not lent
	under  *reservation       // in node.reservation: the earlier reservation on the same host

	mayOutgrowTeam bool // its time is not sure: see roomToKeepInTeam
}

// outlasts reports whether a world that ends at a time is gone before r, and each reservation under
// r, needs the room. Callers pass 0 for a world that no reservation binds.
func (r *reservation) outlasts(endNs int64) bool {
	endsBeforeStart := r.atNs != never && endNs <= r.atNs
	if !endsBeforeStart && endNs > r.guessNs {
		return false
	}
	return r.under == nil || r.under.outlasts(endNs)
}

// countsOn reports whether r, or a reservation under r, expects to get the room of the running
// world v. A reservation with victims expects only their room. Any other expects the room of the
// worlds that end by its time, and of the loans that a recall ends by then. r may be nil.
func (r *reservation) countsOn(v *world) bool {
	if r == nil {
		return false
	}
	if r.victims == nil {
		if v.endNs <= r.atNs {
			return true
		}
		if len(v.lenders) > 0 && slices.ContainsFunc(r.ending, v.is) { // a recall ends it in time
			return true
		}
	}
	return slices.ContainsFunc(r.victims, v.is) || r.under.countsOn(v)
}

// is reports whether v and o are the same world. A pass makes copies, so pointers may differ.
func (v *world) is(o *world) bool { return v.generation == o.generation }

// addSpare adds the room of a leaving world to what reserved hosts can spare, or with by = -1 takes
// it back. It skips the hosts whose reservations count on that room already.
func (p *pass) addSpare(v *world, by int) {
	for _, place := range v.Places {
		if n := p.nodeOf(place.Host); n != nil && n.reservation != nil && !n.reservation.countsOn(v) {
			n.spare = n.spare.Plus(place.Room.Times(by))
		}
	}
}

// reserve keeps room for a world that waits for a reason, unless earlier worlds come first. It
// returns the reason, with the reservation of hosts if it has made one.
func (p *pass) reserve(w *world, v *verdict, why *reason) *reason {
	isOverdue := p.isOverdue(w) || p.isPromoted(w) || w.replaces
	// Worlds of one kind get two tries in a pass: one for the overdue, and one for the others.
	tried := &v.cannotReserve[0]
	if isOverdue {
		tried = &v.cannotReserve[1]
	}
	if *tried || w.onlyReserved {
		return why
	}
	*tried = true // if w gets a reservation, the others of its kind come after it

	var r *reservation
	switch {
	case why.kind == lacksRoom:
		r = p.reserveHosts(w, v, isOverdue, 0)
	case why.limit.PerUser:
		if isOverdue && p.everFits(w, v) {
			p.keepForOwner(w, v.team, why.need)
		}
	case why.kind == overLimit && v.team.reservation == nil && p.everFits(w, v):
		r = p.awaitTeam(w, v, why.need, isOverdue)
	}
	if r == nil {
		return why
	}
	return p.withReservation(w, why, r)
}

// everFits reports whether w would fit if all hosts were idle.
func (p *pass) everFits(w *world, v *verdict) bool {
	if v.everFits == nil {
		fits := p.fits(search{w: w, hosts: v.choice.all, room: idleView})
		v.everFits = &fits
	}
	return *v.everFits
}

// withReservation returns a copy of a reason that reports a reservation. It only promises a time of
// start that is sure.
func (p *pass) withReservation(w *world, why *reason, r *reservation) *reason {
	reserved := *why
	reserved.isReserved = true
	reserved.startsNs = r.atNs
	_, isSure := p.restraintsToReserve(w)
	if !isSure || r.mayOutgrowTeam {
		reserved.startsNs = never
	}
	if r.victims != nil {
		reserved.startsNs = never
		reserved.awaitsMinRun = true
	}
	return &reserved
}

// Reservations of hosts.

// maxReservations bounds the reservations of hosts, apart from prospects. Those after the first are
// for parts of the pool that the earlier worlds cannot use.
const maxReservations = fsm.MaxLenders

// reserveHosts reserves hosts for w, and returns that reservation; nil if it makes none. teamNs is
// when its team has room, or 0 if the team has room already.
func (p *pass) reserveHosts(w *world, v *verdict, isOverdue bool, teamNs int64) *reservation {
	q := search{w: w, hosts: p.uncontestedHosts(v.choice), room: idleView}
	if len(p.reservations)-p.prospects == maxReservations || len(q.hosts) == 0 {
		return nil
	}
	q.restraints, _ = p.restraintsToReserve(w)
	if !p.fits(q) {
		return nil
	}

	// w would fit if these hosts were idle. Find out when running worlds leave it enough room.
	q.room = p.freedView
	if w.standIn == nil {
		p.inheritLoans(w)
	}
	var r *reservation
	r, q.hosts = p.earliestOpenRoom(q, p.withKnownEndsFor(w), teamNs, func([]*world) bool { return true })
	if r == nil && isOverdue {
		r = p.likeliestReservation(q)
	}
	if r == nil {
		return nil
	}
	// The slots of the layout may bring GPUs for which the team has no room. Then w waits for its
	// team. awaitTeam may call reserveHosts again, but with a teamNs, which ends the recursion.
	why := v.team.refuses(w, r.layout.total(w), r.layout.givesUp(w), 0)
	if why != nil && teamNs == 0 {
		return p.awaitTeam(w, v, why.need, isOverdue)
	}

	if p.pool.allowsLoans {
		r.lender = w.generation
	}
	if w.standIn != nil { // it could not recall a loan, since it does not wait in the state
		r.lender = 0
	}
	p.keepReserved(w, v.team, r, isOverdue)
	// Later reservations must avoid every host that could run a rank of w.
	for _, one := range q.hosts {
		if !one.contested && one.size.Fit(w.eachOn(one.node)) > 0 {
			one.contested = true
		}
	}
	return r
}

// uncontestedHosts returns the hosts of a choice that no world with a reservation could use.
func (p *pass) uncontestedHosts(c *choice) []feasibleHost {
	if c.reservations != len(p.reservations) {
		isContested := func(one feasibleHost) bool { return one.contested }
		c.uncontested = slices.DeleteFunc(slices.Clone(c.uncontested), isContested)
		c.reservations = len(p.reservations)
	}
	return c.uncontested
}

// withKnownEnds returns the running worlds whose ends are known, earliest first.
func (p *pass) withKnownEnds() []*world {
	compareEnd := func(w *world, ns int64) int { return cmp.Compare(w.endNs, ns) }
	n, _ := slices.BinarySearchFunc(p.running, int64(never), compareEnd)
	return p.running[:n]
}

// earliestRoom assumes that the worlds end one by one, until q fits and allows accepts the worlds
// that have ended. It returns a reservation for that time, or for fromNs if that is later.
// It returns nil if the worlds never make room, or if fromNs is 0 and none of them has to end.
func (p *pass) earliestRoom(q search, worlds []*world, fromNs int64, allows func(gone []*world) bool) *reservation {
	if len(worlds) == 0 {
		return nil
	}
	ending := viewWithout{p: p, worlds: worlds}
	defer ending.setGone(0)
	fits := ending.findFewest(func() bool { return allows(worlds[:ending.gone]) && p.fits(q) })
	awaitsNothing := ending.gone == 0 && fromNs == 0
	if !fits || awaitsNothing {
		return nil
	}
	atNs := max(fromNs, p.nowNs)
	if ending.gone > 0 {
		atNs = max(atNs, worlds[ending.gone-1].endNs)
	}
	// The layout may use the room of all worlds that end by then.
	for ending.gone < len(worlds) && worlds[ending.gone].endNs <= atNs {
		ending.setGone(ending.gone + 1)
	}
	q.slack = freeRanks // so the reservation takes little of the room that is free already
	l := p.fit(q, q.w.request())
	if l == nil {
		return nil
	}
	return &reservation{atNs: atNs, ending: slices.Clone(worlds[:ending.gone]), layout: l, spare: p.spareBeside(q.w, l)}
}

// freeRanks is a search.slack that prefers the hosts with the least free room for w.
func freeRanks(w *world, n *node) int64 { return int64(n.free.Fit(w.eachOn(n))) }

// mostFreeFirst is a search.slack that prefers the hosts with the most free room for w.
func mostFreeFirst(w *world, n *node) int64 { return -freeRanks(w, n) }

// compareRooms orders rooms by GPUs, then by slots, memory and processors.
func compareRooms(a, b fsm.Room) int {
	return cmp.Or(cmp.Compare(a.GPUs, b.GPUs), cmp.Compare(a.Slots, b.Slots),
		cmp.Compare(a.Memory, b.Memory), cmp.Compare(a.MilliCPUs, b.MilliCPUs))
}

// spareBeside returns what the hosts of a layout have left over, beside that layout and earlier
// reservations. The worlds that end for the layout must be gone from the view.
func (p *pass) spareBeside(w *world, l *layout) map[*node]fsm.Room {
	spare := l.byNode(w)
	for n, room := range spare {
		spare[n] = unreserved(p.freedView, never)(n).Minus(room)
	}
	return spare
}

// keepReserved keeps the room of a reservation from later worlds, on its hosts and in its team. It
// first recalls the loans that are in the way.
func (p *pass) keepReserved(w *world, t *team, r *reservation, isOverdue bool) {
	r.world = w
	if r.victims == nil && r.atNs <= w.givesUpNs() {
		p.recallLoans(w, r)
	}
	need, isEnough := p.roomToKeepInTeam(w, t, r.layout.total(w))
	r.mayOutgrowTeam = !isEnough
	p.reserveInTeam(w, t, need, r, isOverdue)
	for n, room := range r.spare {
		kept := *r // each host has a copy, which links to its own earlier reservations
		kept.under = n.reservation
		n.reservation = &kept
		n.spare = room
		n.contested = true
	}
	p.reservations = append(p.reservations, r)
	p.noteHolder(w, false)
}

// Reservations within the limits of a team.

// awaitTeam reserves room for w within the limits of its team. It usually reserves no hosts and
// returns nil, since a team at its limit must not keep hosts from others.
//
// The exception is a team that backfill has filled: w would be within the limits without the worlds
// that started during its wait. Then awaitTeam also reserves hosts, and returns that reservation.
func (p *pass) awaitTeam(w *world, v *verdict, need fsm.Room, isOverdue bool) *reservation {
	t := v.team
	if t.reservation != nil || w.exceeds(t.limits, t.held, need).PerUser {
		return nil
	}
	p.reserveInTeam(w, t, need, nil, isOverdue)
	if t.reservation == nil || t.reservation.atNs == never {
		return nil
	}
	withoutBackfill := t.held
	for _, o := range p.withKnownEnds() {
		startedLater := o.placedNs == 0 || o.placedNs > w.Record.AttemptSinceNs // 0 if this pass has placed o
		if startedLater && o.team == w.team {
			withoutBackfill = withoutBackfill.With(o.Record, o.Held.Times(-1))
		}
	}
	if w.exceeds(t.limits, withoutBackfill, need) != (fsm.Limit{}) {
		return nil
	}
	return p.reserveHosts(w, v, false, t.reservation.atNs)
}

// reserveInTeam keeps some room within the limits of a team for the first world that requests it,
// so that later worlds do not take it. r is the world's reservation of hosts, and gives the time.
// If r is nil, the time is when enough worlds of the team have ended. If the time is unknown, only
// an overdue world gets the reservation.
func (p *pass) reserveInTeam(w *world, t *team, need fsm.Room, r *reservation, isOverdue bool) {
	allows := func(held fsm.Holding) bool { return w.exceeds(t.limits, held, need) == fsm.Limit{} }
	if t.limits == nil || t.reservation != nil || !allows(fsm.Holding{}) {
		return
	}
	kept := &reservation{world: w, atNs: never}
	if r != nil {
		kept.atNs = r.atNs
	}
	hostsHaveNoTime := r != nil && r.atNs == never

	// The loop subtracts the team's worlds that end by kept.atNs. If r is nil, it also sets that
	// time to the first end after which the limits allow w.
	then := t.held // the allocation of the team at kept.atNs
	for _, v := range p.withKnownEnds() {
		endsLater := kept.atNs != never && v.endNs > kept.atNs
		if endsLater || hostsHaveNoTime {
			break
		}
		isOfOtherOwner := t.isOfOwner && !w.hasOwnerOf(v)
		if v.team != w.team || isOfOtherOwner {
			continue
		}
		kept.ending = append(kept.ending, v)
		then = then.With(v.Record, v.Held.Times(-1))
		if kept.atNs == never && allows(then) {
			kept.atNs = max(v.endNs, p.nowNs)
		}
	}
	if kept.atNs == never { // the reservation counts on no end
		if !isOverdue {
			return
		}
		kept.ending = nil
		kept.guessNs = p.guessFor(w)
		then = t.held
	}
	t.reservation = kept
	p.noteHolder(w, false)
	t.heldThen = w.addTo(then, need)
}

// Changes of time limits.

// Delays reports whether a running world would delay a reservation if it had another time limit.
//
// A job may delay its own reservation, such as that of an array's next task, unless another job
// waits for the same room. That job would otherwise have the reservation.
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
	endNs := w.endWith(fsm.LengthOf(w.Record, limitNs, p.settings))
	binds := func(kept *reservation) bool { return kept.world.jobOf() != w.jobOf() || r.hasRival(w) }
	for _, kept := range p.reservations {
		if p.overstaysReservation(w, endNs, kept) && p.occupiesReservedRoom(w, kept) && binds(kept) {
			return true
		}
	}
	t := p.teams[w.team]
	if t == nil {
		return false
	}
	delaysIn := func(t *team) bool { return p.delaysInTeam(w, endNs, t) && binds(t.reservation) }
	return delaysIn(t) || delaysIn(t.ownerTeams[w.Record.Owner])
}

// hasRival reports whether another job waits for room that the running world w has, on a host or
// within a limit. The caller holds r.mu.
func (r *Result) hasRival(w *world) bool {
	p := r.pass
	return slices.ContainsFunc(r.Queue, func(waiting Waiting) bool {
		o := waiting.world
		if o.jobOf() == w.jobOf() {
			return false
		}
		couldUse := func(place fsm.PoolPlace) bool { return p.hindranceOn(o, p.nodeOf(place.Host)) == noHindrance }
		competes := slices.ContainsFunc(w.Places, couldUse)
		if waiting.Obstacle() == TeamLimit {
			competes = o.team == w.team
		}
		return competes && p.everFits(o, p.lastVerdictOf(o))
	})
}

// overstaysReservation reports whether the running world w, with a new end, would stay longer than
// a reservation expects. kept may be nil. Victims and loans leave in time whatever their limits.
func (p *pass) overstaysReservation(w *world, endNs int64, kept *reservation) bool {
	switch {
	case kept == nil || w.Record.Preemption != nil || slices.ContainsFunc(p.loans[kept.lender], w.is):
		return false
	case kept.atNs == never: // the old limit may have let w start in that room
		startedLater := w.Record.PlacedNs > kept.world.attemptSinceNs
		return startedLater && endNs > max(w.endNs, kept.guessNs)
	}
	return endNs > kept.atNs && slices.ContainsFunc(kept.ending, w.is)
}

// occupiesReservedRoom reports whether w has a place that a host of a reservation cannot spare.
func (p *pass) occupiesReservedRoom(w *world, kept *reservation) bool {
	return slices.ContainsFunc(w.Places, func(place fsm.PoolPlace) bool {
		n := p.nodeOf(place.Host)
		return n != nil && slices.Contains(kept.layout.nodes, n) && !n.spare.Covers(place.Room)
	})
}

// delaysInTeam reports whether the running world w, with a new end, would delay the reservation
// within the limits of t. t may be nil.
func (p *pass) delaysInTeam(w *world, endNs int64, t *team) bool {
	if t == nil || !p.overstaysReservation(w, endNs, t.reservation) {
		return false
	}
	if t.reservation.atNs == never {
		return t.awaitsEndOf(w)
	}
	return t.keepsFrom(w, w.Held, endNs)
}
