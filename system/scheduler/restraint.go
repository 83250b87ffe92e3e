package scheduler

import (
	"cmp"
	"slices"
	"time"

	"muster/fsm"
)

// A restraint keeps a world from free room that the state would give it. There are two purposes:
//
//   - Ranks without GPUs leave each free GPU a slot, and its share of the host's processors and
//     memory. Otherwise the GPU would idle. This ends when the world is urgent (isUrgent), since
//     other hosts may never become free.
//   - A task stays away from the suspects of its array, which are the hosts on which its tasks only
//     fail (shouldAvoidSuspects).
//
// wantedRestraints returns the restraints that a world should have. They are lifted as far as the
// world could not fit otherwise, even in an idle pool (bearableRestraints). So a restraint may
// delay a world, but does not make it impossible. restrain stores the result in a search, and
// ranksIn applies it to the room of each host.
//
// Where ranks without GPUs do need hosts with GPUs, leaveGPUHosts puts as few there as it can.
//
// Tests: restraint_test.go, TestWithoutGPUs_LeavesHalfOfTheShareIfAllHostsHaveGPUs. Scripts in
// fsm/testdata: jobs_bad_host.txt, jobs_bad_host_waits.txt.

// restraints is a set. In a search, 0 stands for the restraints that apply to its world.
type restraints uint8

// The order of these bits matters: a lower one is lifted before a higher one.
const (
	// unrestrained is part of every set, so that no set is 0.
	unrestrained restraints = 1 << iota
	// sparesWholeShares raises the half share of sparesGPUs to a whole one.
	sparesWholeShares
	// sparesGPUs makes ranks without GPUs leave each free GPU a slot, and half its share of the host's
	// processors and memory.
	sparesGPUs
	// needsSureRoom adds that those ranks use nothing of a GPU host but its allowance of slots. The
	// other room shrinks when a GPU becomes free, so a reservation cannot count on it.
	needsSureRoom
	// avoidsSuspects keeps a task from the suspects of its array.
	avoidsSuspects
)

// restraintKey is all that decides which restraints a world can bear.
type restraintKey struct {
	kind       kindKey
	generation uint64 // set only for a world without a kind
	isGang     bool   // a gang has the generation of its first member
	array      uint64 // see avoidingArray
	wanted     restraints
}

// restrain returns a search with the restraints that apply to its world, unless it has some.
func (p *pass) restrain(q search) search {
	if q.restraints != 0 {
		return q
	}
	w := q.w
	q.restraints = p.wantedRestraints(w)
	if q.restraints == unrestrained {
		return q
	}
	key := restraintKey{kind: p.kindOf(w), array: w.avoidingArray(), wanted: q.restraints}
	if !w.isPlain() {
		key.generation = w.generation
		key.isGang = w.gang != nil
	}
	if p.restraints == nil {
		p.restraints = map[restraintKey]restraints{}
	}
	if p.restraints[key] == 0 {
		p.restraints[key] = p.bearableRestraints(w, key.wanted)
	}
	q.restraints = p.restraints[key]
	return q
}

// avoidingArray returns the generation of the array of w if that array has suspects; else 0.
func (w *world) avoidingArray() uint64 {
	if len(w.Suspects.Hosts) == 0 {
		return 0
	}
	return w.Record.Replica.GetGeneration()
}

// wantedRestraints returns the restraints that apply to w if the pool is large enough.
func (p *pass) wantedRestraints(w *world) restraints {
	wanted := unrestrained
	if p.shouldAvoidSuspects(w) {
		wanted |= avoidsSuspects
	}
	if w.demand.Each.GPUs == 0 && !w.demand.SeesAllGPUs && !p.isUrgent(w) {
		wanted |= sparesGPUs | sparesWholeShares
	}
	return wanted
}

// longestWaitForOtherHost is how long an array waits for another host if all its failures were on
// one host. Its program may be at fault instead.
const longestWaitForOtherHost = time.Hour

// shouldAvoidSuspects reports whether w stays away from the suspects of its array. Promotion ends
// that, unless other tasks run elsewhere: those may run for longer than promote-after.
func (p *pass) shouldAvoidSuspects(w *world) bool {
	s := &w.Suspects
	if s.RunsElsewhere {
		return true
	}
	awaitsOtherHost := s.OnlySinceNs != 0 && p.nowNs-s.OnlySinceNs < int64(longestWaitForOtherHost)
	if s.CompletedElsewhere || awaitsOtherHost {
		return !p.isPromoted(w)
	}
	return false
}

// longestRestraint stands in for promote-after while that is not set.
const longestRestraint = 24 * time.Hour

// isUrgent reports whether w has waited for promote-after, or waits while its other hosts idle.
func (p *pass) isUrgent(w *world) bool {
	if len(w.Vacant) == 0 && w.gang == nil { // it runs, and only seeks room to grow
		return false
	}
	if len(w.Places) > 0 && !w.MayResize {
		return true
	}
	return w.ageNs(p.nowNs) >= cmp.Or(p.settings.GetPromoteAfterNs(), int64(longestRestraint))
}

// bearableRestraints returns the strictest subset of the wanted restraints with which w fits in the
// idle pool.
func (p *pass) bearableRestraints(w *world, wanted restraints) restraints {
	c := p.choiceOf(w)
	skipsSlotGPUs := c.hasSlotGPUs && !w.demand.SlotGPUs
	if !c.hasLooseGPUs && !skipsSlotGPUs { // no rank without a GPU would run on a host with GPUs
		wanted &^= sparesGPUs | sparesWholeShares
	}
	// Counting down visits the subsets so that the higher bits stay longest.
	for some := wanted; some > unrestrained; some-- {
		isSubset := (some&wanted)|unrestrained == some
		if isSubset && p.fitsAtLeast(search{w: w, hosts: c.all, room: idleView, restraints: some}) {
			return some
		}
	}
	return unrestrained
}

// fitsAtLeast reports whether a world fits. For an elastic world, which may be running, it checks
// the minimum size.
func (p *pass) fitsAtLeast(q search) bool {
	spec := q.w.Record.Spec
	if spec.Elastic == nil || q.w.isPlain() {
		return p.fits(q)
	}
	want := q.w.equalRequest(0, int(spec.Elastic.MinProcs/spec.ProcsPerHost))
	want.anew = true
	return p.fit(q, want) != nil
}

// restraintsToReserve returns the restraints for a reservation of w, and whether its time is sure.
// A world that spares GPUs reserves only sure room, if the idle pool has enough of that.
func (p *pass) restraintsToReserve(w *world) (_ restraints, isSure bool) {
	q := p.restrain(search{w: w, hosts: p.choiceOf(w).all, room: idleView})
	usual := q.restraints
	if usual&sparesGPUs == 0 {
		return usual, true
	}
	q.restraints |= needsSureRoom
	if !p.fits(q) {
		return usual, false
	}
	return q.restraints, true
}

// ranksIn returns how many ranks of w may use some room of a host.
func (r restraints) ranksIn(w *world, n *node, room fsm.Room) int {
	// Most hosts of a full pool lack a slot or a GPU.
	if room.Slots <= 0 {
		return 0
	}
	if w.demand.Each.GPUs > 0 && room.GPUs < w.demand.Each.GPUs {
		return 0
	}
	each := w.eachOn(n)
	switch {
	case w.isWhole && !room.Covers(n.size):
		return 0
	case w.isWhole && r&sparesGPUs != 0 && w.idlesGPUsOf(n): // it would leave those GPUs nothing
		return 0
	case len(w.lacking) > 0 && slices.Contains(w.lacking, n.Name): // its program is missing there
		return 0
	case r&avoidsSuspects != 0 && slices.Contains(w.Suspects.Hosts, n.Name):
		return 0
	case !w.isPlain() && (w.fleesSurvivorOn(n) || fsm.LacksUser(w.Record, n.Record.Number)):
		return 0
	case !w.isPlain() && fsm.IsLateFor(w.Record, n.Record.Number):
		return 0
	case each.GPUs > 0 || n.size.GPUs == 0:
		return room.Fit(each)
	}

	// The host has GPUs, and the ranks get none.
	if r&needsSureRoom != 0 && w.idlesGPUsOf(n) {
		needsMoreThanAllowance := n.Allowance == 0 || each.MilliCPUs+each.Memory > 0
		if needsMoreThanAllowance {
			return 0
		}
	}
	kept := fsm.Room{Slots: w.demand.ClosedSlots(room, n.Allowance)} // the state refuses these slots
	if r&sparesGPUs != 0 && room.GPUs > 0 && w.idlesGPUsOf(n) {
		// Each free GPU keeps a slot, and its share of the host's processors and memory. Without
		// sparesWholeShares it keeps half of that share.
		parts := n.size.GPUs
		if r&sparesWholeShares == 0 {
			parts *= 2
		}
		perGPU := fsm.Room{Slots: 1, MilliCPUs: n.size.MilliCPUs / parts, Memory: n.size.Memory / parts}
		kept = perGPU.Times(int(room.GPUs))
	}
	return room.Minus(kept).Fit(each)
}

// fleesSurvivorOn reports whether, after a GPU's fault, the ranks of w would wait on n for runs
// that SIGKILL has not ended.
func (w *world) fleesSurvivorOn(n *node) bool {
	return fsm.FledGPU(w.Record) && fsm.HasSurvivorOf(n.Record, w.Record.World)
}

// idlesGPUsOf reports whether n is a host of the pool with GPUs, and ranks of w would use none.
func (w *world) idlesGPUsOf(n *node) bool {
	if n.size.GPUs <= 0 || n.reserved {
		return false
	}
	return !w.demand.SeesAllGPUs && w.eachOn(n).GPUs == 0
}

// variant is what distinguishes the verdicts of worlds of one kind. No variant is zero.
type variant struct {
	owner      string // set only if the team limits users
	array      uint64 // see avoidingArray
	restraints restraints
}

// variantOf returns the verdict for w, given the verdict v of its kind. The first variant that
// appears uses v itself.
func (p *pass) variantOf(w *world, v *verdict) *verdict {
	key := variant{array: w.avoidingArray(), restraints: p.wantedRestraints(w)}
	if fsm.LimitsUsers(v.team.limits) {
		key.owner = w.Record.Owner
	}
	if v.variant == (variant{}) {
		v.variant = key
	}
	if key == v.variant {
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

// whyRestrained returns the restraint that has made a search fail. It returns 0 if the world would
// not fit without restraints either.
func (p *pass) whyRestrained(q search) restraints {
	all := p.restrain(q).restraints
	q.restraints = unrestrained
	if all == unrestrained || !p.fits(q) {
		return 0
	}
	// If the world still does not fit when it need not spare GPUs, the suspects are the obstacle.
	q.restraints = all &^ sparesGPUs
	if all&avoidsSuspects != 0 && !p.fits(q) {
		return avoidsSuspects
	}
	return sparesGPUs
}

// describe returns the explanation for a result of whyRestrained.
func (r restraints) describe(w *world) string {
	if r == avoidsSuspects {
		return "its array " + fsm.DescribeAvoided(w.Suspects.Hosts)
	}
	return "the free capacity is kept for ranks that use the GPUs of its hosts"
}

// leaveGPUHosts moves ranks without GPUs to hosts without GPUs, as far as those have room. It
// returns the same seats if it cannot.
func (p *pass) leaveGPUHosts(w *world, seats []seat, offers []*offer, want request) []seat {
	if !slices.ContainsFunc(seats, func(s seat) bool { return w.idlesGPUsOf(s.node) }) {
		return seats
	}
	fewer := offersAwayFromGPUs(w, seats, offers, want)
	if len(fewer) == 0 {
		return seats
	}
	var b bestSeats
	p.arrangeSeats(&b, fewer, want, fsm.MayShareHosts(w.Record))
	if b.seats == nil {
		return seats
	}
	return b.seats
}

// offersAwayFromGPUs returns copies of offers whose room leaves few ranks on hosts with GPUs. It
// prefers the offers that cost at most costOfPool, and on which w idles no GPU. It returns nil if
// none of those has room for the largest place.
func offersAwayFromGPUs(w *world, seats []seat, offers []*offer, want request) (fewer []*offer) {
	size := 1 // of the largest place
	if want.sizes != nil {
		size = slices.Max(want.sizes)
	}
	onePlacePerHost := want.sizes != nil && !fsm.MayShareHosts(w.Record)
	isUnwanted := func(o *offer) bool { return o.cost > costOfPool || w.idlesGPUsOf(o.node) }

	// The preferred offers take as many whole places as they can.
	ranksOn := map[*offer]int{}
	left := want.ranks
	for _, o := range offers {
		if o.value != seats[0].value || o.room < size || isUnwanted(o) {
			continue
		}
		ranks := o.room / size * size
		if onePlacePerHost {
			ranks = size
		}
		ranksOn[o] = ranks
		left -= ranks
	}
	if len(ranksOn) == 0 {
		return nil
	}
	// The ranks that are left stay on their present seats.
	for _, s := range seats {
		if more := min(s.ranks, left); more > 0 && isUnwanted(s.offer) {
			ranksOn[s.offer] += more
			left -= more
		}
	}
	for _, o := range offers {
		if ranksOn[o] > 0 {
			smaller := *o
			smaller.room = ranksOn[o]
			fewer = append(fewer, &smaller)
		}
	}
	return fewer
}
