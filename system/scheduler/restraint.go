package scheduler

import (
	"cmp"
	"slices"
	"time"
	"unique"

	"muster/fsm"
)

// A restraint keeps a world from room that the state would give it. It is lifted if the world
// could not fit otherwise even in an idle pool.

// restraints is a set. In a search, 0 stands for those that apply to its world.
type restraints uint8

const (
	// unrestrained is part of every set.
	unrestrained restraints = 1 << iota
	// sparesWholeShares adds the other half to sparesGPUs. It is the first to be lifted.
	sparesWholeShares
	// sparesGPUs makes ranks without GPUs leave each free GPU a slot, and half its share of the host's
	// processors and memory. It ends after promote-after, since other hosts may never become free.
	sparesGPUs
	// needsSureRoom adds that they use nothing of a GPU host but its allowance. The rest shrinks when
	// a GPU becomes free, so a reservation cannot count on it.
	needsSureRoom
	// avoidsSuspects keeps a task from the hosts that its array avoids. It is the last to be lifted.
	avoidsSuspects
)

// longestRestraint replaces promote-after where that is off.
const longestRestraint = 24 * time.Hour

// longestDoubt is how long an array that has only failed, and on one host, waits for another.
const longestDoubt = time.Hour

// variant is what distinguishes the verdicts of worlds of one kind.
type variant struct {
	owner      string // if the team limits users
	array      uint64 // see avoidingArray
	restraints restraints
}

// variantOf returns the verdict for w, given that of its kind.
func (p *pass) variantOf(w *world, v *verdict) *verdict {
	key := variant{array: w.avoidingArray(), restraints: p.wantedRestraints(w)}
	if fsm.LimitsUsers(v.team.limits) {
		key.owner = w.Record.Owner
	}
	if v.variant = cmp.Or(v.variant, key); key == v.variant {
		return v
	}
	if v.variants == nil {
		v.variants = map[variant]*verdict{}
	}
	if v.variants[key] == nil {
		v.variants[key] = &verdict{choice: v.choice, team: v.team}
	}
	return v.variants[key]
}

// avoidingArray returns the generation of the array of w if that has suspects; else 0.
func (w *world) avoidingArray() uint64 {
	if len(w.Suspects.Hosts) == 0 {
		return 0
	}
	return w.Record.Replica.GetGeneration()
}

// wantedRestraints returns those that apply to w if the pool is large enough.
func (p *pass) wantedRestraints(w *world) restraints {
	wanted := unrestrained
	if p.avoids(w) {
		wanted |= avoidsSuspects
	}
	if w.demand.Each.GPUs == 0 && !w.demand.SeesAllGPUs && !p.isUrgent(w) {
		wanted |= sparesGPUs | sparesWholeShares
	}
	return wanted
}

// avoids reports whether w stays away from the suspects of its array. Promotion does not end that
// while other tasks run, since most tasks of a long array wait for so long.
func (p *pass) avoids(w *world) bool {
	s := &w.Suspects
	isInDoubt := s.OnlySinceNs != 0 && p.nowNs-s.OnlySinceNs < int64(longestDoubt)
	return s.RunsElsewhere || (s.CompletedElsewhere || isInDoubt) && !p.isPromoted(w)
}

// isUrgent reports whether w has waited for very long, or waits while its other hosts idle.
func (p *pass) isUrgent(w *world) bool {
	if len(w.Vacant) == 0 && w.gang == nil { // it only grows
		return false
	}
	return len(w.Places) > 0 && !w.MayResize || w.waitedNs(p.nowNs) >= cmp.Or(p.settings.GetPromoteAfterNs(), int64(longestRestraint))
}

type restraintKey struct {
	kind       unique.Handle[kind]
	generation uint64 // of a world without a kind
	array      uint64
	isGang     bool
	wanted     restraints
}

// restrain returns a search with the restraints that apply to its world.
func (p *pass) restrain(q search) search {
	if q.restraints != 0 {
		return q
	}
	w := q.w
	if q.restraints = p.wantedRestraints(w); q.restraints == unrestrained {
		return q
	}
	key := restraintKey{kind: w.kind, array: w.avoidingArray(), wanted: q.restraints}
	if !w.isPlain() {
		key.generation, key.isGang = w.generation, w.gang != nil
	}
	if p.restraints == nil {
		p.restraints = map[restraintKey]restraints{}
	}
	if p.restraints[key] == 0 {
		p.restraints[key] = p.bearable(w, key.wanted)
	}
	q.restraints = p.restraints[key]
	return q
}

// bearable returns as many of some restraints as let w fit in the idle pool.
func (p *pass) bearable(w *world, wanted restraints) restraints {
	c := p.choiceOf(w)
	if !c.hasLooseGPUs && (!c.hasSlotGPUs || w.demand.SlotGPUs) { // no rank would be without a GPU beside one
		wanted &^= sparesGPUs | sparesWholeShares
	}
	for some := wanted; some > unrestrained; some-- {
		if some&wanted|unrestrained == some && p.fitsAtLeast(search{w: w, hosts: c.all, room: idleView, restraints: some}) {
			return some
		}
	}
	return unrestrained
}

// fitsAtLeast is fits, but for the minimum of an elastic world, which may be running.
func (p *pass) fitsAtLeast(q search) bool {
	spec := q.w.Record.Spec
	if spec.Elastic == nil || q.w.isPlain() {
		return p.fits(q)
	}
	want := q.w.equalRequest(0, int(spec.Elastic.MinProcs/spec.ProcsPerHost))
	want.anew = true
	return p.fit(q, want) != nil
}

// restraintsToReserve returns the restraints for w's reservation, and whether its time is sure.
func (p *pass) restraintsToReserve(w *world) (_ restraints, isSure bool) {
	q := p.restrain(search{w: w, hosts: p.choiceOf(w).all, room: idleView})
	r := q.restraints
	if q.restraints |= needsSureRoom; r&sparesGPUs == 0 || !p.fits(q) {
		return r, r&sparesGPUs == 0
	}
	return q.restraints, true
}

// ranksIn returns how many ranks of w may use some room of a host.
func (r restraints) ranksIn(w *world, n *node, room fsm.Room) int {
	if room.Slots <= 0 || room.GPUs < w.demand.Each.GPUs && w.demand.Each.GPUs > 0 { // most hosts of a full pool
		return 0
	}
	each := w.eachOn(n)
	if len(w.lacking) > 0 && slices.Contains(w.lacking, n.Name) || r&avoidsSuspects != 0 && slices.Contains(w.Suspects.Hosts, n.Name) {
		return 0
	}
	if !w.isPlain() && fsm.FledGPU(w.Record) && fsm.HasSurvivorOf(n.Record, w.Record.World) {
		return 0
	}
	if each.GPUs > 0 || n.size.GPUs == 0 {
		return room.Fit(each)
	}
	if r&needsSureRoom != 0 && w.idlesGPUsOf(n) && (n.Allowance == 0 || each.MilliCPUs+each.Memory > 0) {
		return 0
	}
	kept := fsm.Room{Slots: w.demand.ClosedSlots(room, n.Allowance)}
	if r&sparesGPUs != 0 && room.GPUs > 0 && w.idlesGPUsOf(n) {
		parts := n.size.GPUs
		if r&sparesWholeShares == 0 {
			parts *= 2
		}
		kept = fsm.Room{Slots: 1, MilliCPUs: n.size.MilliCPUs / parts, Memory: n.size.Memory / parts}.Times(int(room.GPUs))
	}
	return room.Minus(kept).Fit(each)
}

// idlesGPUsOf reports whether a host of the pool has GPUs, and ranks of w would use none of them.
func (w *world) idlesGPUsOf(n *node) bool {
	return n.size.GPUs > 0 && !n.reserved && !w.demand.SeesAllGPUs && w.eachOn(n).GPUs == 0
}

// whyRestrained returns the restraint because of which a search has failed; 0 if it lacks room.
func (p *pass) whyRestrained(q search) restraints {
	all := p.restrain(q).restraints
	if q.restraints = unrestrained; all == unrestrained || !p.fits(q) {
		return 0
	}
	if q.restraints = all &^ sparesGPUs; all&avoidsSuspects != 0 && !p.fits(q) {
		return avoidsSuspects
	}
	return sparesGPUs
}

// describe says why a world does not get free room.
func (r restraints) describe(w *world) string {
	if r == avoidsSuspects {
		return "its array " + fsm.DescribeAvoided(w.Suspects.Hosts)
	}
	return "the free room is kept for ranks that use the GPUs of its hosts"
}

// leaveGPUHosts moves ranks without GPUs to hosts without GPUs, as far as those have room. It
// returns the same seats if it cannot.
func (p *pass) leaveGPUHosts(w *world, seats []seat, offers []*offer, want request) []seat {
	if !slices.ContainsFunc(seats, func(s seat) bool { return w.idlesGPUsOf(s.node) }) {
		return seats
	}
	size, mayShare := 1, fsm.MayShareHosts(w.Record)
	if want.sizes != nil {
		size = slices.Max(want.sizes)
	}
	rooms, left := map[*offer]int{}, want.ranks
	for _, o := range offers {
		if o.cost > costOfPool || o.value != seats[0].value || o.room < size || w.idlesGPUsOf(o.node) {
			continue
		}
		if rooms[o] = o.room / size * size; want.sizes != nil && !mayShare {
			rooms[o] = size
		}
		left -= rooms[o]
	}
	if len(rooms) == 0 {
		return seats
	}
	for _, s := range seats {
		if more := min(s.ranks, left); more > 0 && (s.cost > costOfPool || w.idlesGPUsOf(s.node)) {
			rooms[s.offer], left = rooms[s.offer]+more, left-more
		}
	}
	var fewer []*offer
	for _, o := range offers {
		if rooms[o] > 0 {
			less := *o
			less.room, fewer = rooms[o], append(fewer, &less)
		}
	}
	var b best
	if p.arrange(&b, fewer, want, mayShare); b.seats == nil {
		return seats
	}
	return b.seats
}
