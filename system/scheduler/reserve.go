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
const maxReservations = 8

// reservation is room that is kept for a world.
type reservation struct {
	// atNs is when it can start, or never if the worlds in its way have no limit.
	atNs int64
	// ending are the running worlds that have ended by then.
	ending []*world
	// preempts is set if the world can only choose its victims at that time, and starts later.
	preempts bool
}

// outlasts reports whether a world that ends at a time is surely gone when the room is needed. 0
// is the end of a world that no reservation binds.
func (r *reservation) outlasts(endNs int64) bool {
	return endNs == 0 || r.atNs != never && endNs <= r.atNs
}

// reserve keeps room for a world that waits for a reason, if it is the first. It returns the reason
// with what it has decided.
func (p *pass) reserve(w *world, v *verdict, why *reason) *reason {
	isOverdue, tried := p.isOverdue(w), &v.cannotReserve[0]
	if isOverdue {
		tried = &v.cannotReserve[1]
	}
	if *tried || fsm.OnlyReserved(w.Record.Spec) {
		return why
	}
	*tried = true // if this one gets a reservation, the others of its kind come after it
	var r *reservation
	switch {
	case why.kind == lacksRoom:
		r = p.reserveHosts(w, v, isOverdue, 0)
	case why.limit.PerUser:
		if isOverdue && p.everFits(w, v) {
			v.team.keepForOwner(w, why.need)
		}
	case why.kind == overLimit && v.team.kept == nil && p.everFits(w, v):
		r = p.awaitTeam(w, v, why.need, isOverdue)
	}
	if r == nil {
		return why
	}
	reserved := *why
	reserved.isReserved, reserved.startsNs = true, r.atNs
	if _, isSure := p.restraintsToReserve(w); !isSure {
		reserved.startsNs = never
	}
	if r.preempts {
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
		isLater := o.Record.PlacedNs == 0 || o.Record.PlacedNs > w.Record.AttemptSinceNs // 0 if this pass has placed it
		if isLater && o.Record.Team == w.Record.Team {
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
	if len(p.reservations) == maxReservations || len(q.hosts) == 0 {
		return nil
	}
	if q.restraints, _ = p.restraintsToReserve(w); !p.fits(q) {
		return nil
	}
	r, l, spare := p.earliest(q, teamNs)
	if e := v.eligible; e != nil && len(e.young) > 0 && teamNs == 0 {
		preemptionTakesNs := p.goneNs(e.young[0]) - p.nowNs
		if sooner, other, left := p.afterMinRun(q, e); other != nil && (l == nil || sooner.atNs+preemptionTakesNs < r.atNs) {
			r, l, spare = sooner, other, left
		}
	}
	if l == nil && isOverdue {
		r, l, spare = p.likeliest(q)
	}
	if l == nil {
		return nil
	}
	if why := v.team.refuses(w, l.total(w), l.givesUp(w), 0); why != nil && teamNs == 0 { // its slots would bring GPUs
		return p.awaitTeam(w, v, why.need, isOverdue)
	}
	p.reserveInTeam(w, v.team, l.total(w), r, isOverdue)
	for n, room := range spare {
		n.kept, n.spare = r, room
	}
	for _, one := range q.hosts {
		one.contested = one.contested || one.size.Fit(w.eachOn(one.node)) > 0
	}
	p.reservations = append(p.reservations, r)
	return r
}

// limited returns the running worlds whose ends are known, earliest first.
func (p *pass) limited() []*world {
	n, _ := slices.BinarySearchFunc(p.running, int64(never), func(w *world, ns int64) int { return cmp.Compare(w.endNs, ns) })
	return p.running[:n]
}

// earliest returns the layout that is free first by the limits of running worlds, from a time on,
// and what its hosts have left over then. The layout is nil if those limits never make room.
func (p *pass) earliest(q search, fromNs int64) (r *reservation, l *layout, spare map[*node]fsm.Room) {
	ending := without{p: p, worlds: p.limited()}
	defer ending.set(0)
	q.room = p.freedView
	if len(ending.worlds) == 0 || !ending.fewest(func() bool { return p.fits(q) }) || ending.gone == 0 && fromNs == 0 {
		return nil, nil, nil
	}
	atNs := max(fromNs, p.nowNs)
	if ending.gone > 0 {
		atNs = max(atNs, ending.worlds[ending.gone-1].endNs)
	}
	for ending.gone < len(ending.worlds) && ending.worlds[ending.gone].endNs <= atNs {
		ending.set(ending.gone + 1)
	}
	l, spare = p.fitFreed(q)
	return &reservation{atNs: atNs, ending: slices.Clone(ending.worlds[:ending.gone])}, l, spare
}

// afterMinRun is earliest for a world that could preempt enough others, but for their min-run. If
// their room went to new worlds meanwhile, it would wait for the min-run of those, and so on.
func (p *pass) afterMinRun(q search, e *eligible) (r *reservation, l *layout, spare map[*node]fsm.Room) {
	leaving := without{p: p, worlds: slices.Concat(p.candidates.ending, e.worlds, e.young)}
	defer leaving.set(0)
	q.room = p.freedView
	if !leaving.fewest(func() bool { return p.fits(q) }) || leaving.gone <= len(leaving.worlds)-len(e.young) {
		return nil, nil, nil
	}
	l, spare = p.fitFreed(q)
	return &reservation{atNs: leaving.worlds[leaving.gone-1].Record.PlacedNs + p.settings.GetMinRunNs(), preempts: true}, l, spare
}

// fitFreed returns a layout in the freed view, which may be nil, and what its hosts have left over.
func (p *pass) fitFreed(q search) (l *layout, spare map[*node]fsm.Room) {
	q.slack = freeRanks // it keeps little of what is free now
	if l = p.fit(q, q.w.request()); l == nil {
		return nil, nil
	}
	spare = l.byNode(q.w)
	for n, room := range spare {
		spare[n] = p.freedView(n).Minus(room)
	}
	return l, spare
}

func freeRanks(w *world, n *node) int64 { return int64(n.free.Fit(w.eachOn(n))) }

func mostFreeFirst(w *world, n *node) int64 { return -freeRanks(w, n) }

// likeliest is earliest where the ends are unknown. It takes the hosts with the most free room, so
// its choice only changes for a better one. But if it can, it avoids worlds that have run for half
// of its wait: they may be services, and as the wait grows no other worlds are that old.
func (p *pass) likeliest(q search) (r *reservation, l *layout, spare map[*node]fsm.Room) {
	w := q.w
	mayEnd := slices.DeleteFunc(slices.Clone(p.running), func(v *world) bool { return v.generation == w.generation })
	young := slices.DeleteFunc(slices.Clone(mayEnd), func(v *world) bool { return p.mayBeService(v, w) })
	q.room, q.slack = p.freedView, mostFreeFirst
	for _, worlds := range [][]*world{young, mayEnd} {
		ending := without{p: p, worlds: worlds}
		if ending.set(len(worlds)); p.fits(q) {
			l = p.fit(q, w.request())
		}
		if ending.set(0); l != nil {
			return &reservation{atNs: never}, l, p.besideBlockers(w, l, worlds)
		}
	}
	return nil, nil, nil
}

// mayBeService reports whether v has no time limit, and has run for half of the wait of w.
func (p *pass) mayBeService(v, w *world) bool {
	return v.endNs == never && v.Record.PlacedNs != 0 && p.nowNs-v.Record.PlacedNs > w.waitedNs(p.nowNs)/2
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
	kept, then := &reservation{atNs: never}, t.held
	if r != nil {
		kept.atNs = r.atNs
	}
	for _, v := range p.limited() {
		isLater := kept.atNs != never && v.endNs > kept.atNs
		if isLater || r != nil && r.atNs == never {
			break
		}
		if v.Record.Team == w.Record.Team {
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
	}
	t.kept, t.then = kept, w.addTo(then, need)
}

// Delays reports whether a running world would delay a reservation if it had another time limit.
func (r *Result) Delays(generation uint64, limitNs int64) bool {
	p := r.pass
	if p == nil {
		return false
	}
	outlives := func(kept *reservation) *world {
		for _, w := range kept.ending {
			if w.generation == generation && w.Record.Preemption == nil && w.endWith(lengthOf(w.Record, limitNs, p.settings)) > kept.atNs {
				return w
			}
		}
		return nil
	}
	for _, kept := range p.reservations {
		if w := outlives(kept); w != nil && slices.ContainsFunc(w.Places, func(place fsm.PoolPlace) bool {
			n := p.nodeOf(place.Host)
			return n != nil && n.kept == kept && !n.spare.Covers(place.Room)
		}) {
			return true
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range p.teams {
		if t.kept == nil {
			continue
		}
		if w := outlives(t.kept); w != nil && t.then.Exceeds(t.limits, w.Record, w.Held) != (fsm.Limit{}) {
			return true
		}
	}
	return false
}
