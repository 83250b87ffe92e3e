package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// This file decides which running worlds a waiting world may preempt. preempt.go chooses the
// victims among them.
//
// A candidate is a preemptible world with hosts that has no claim and is not leaving already. It is
// young while min-run protects it. It is a borrower if its team is above the quota in something
// that the candidate uses. A loan is another thing: a world that runs in reserved room (loan.go).
//
// A candidate is eligible for a preemptor in any of these cases (mayPreempt):
//
//	the candidate                            the preemptor
//	is a loan                                is its lender, and would not borrow
//	has no GPUs, and no quota of slots       is within its quota, needs GPUs, and has at least
//	                                         the candidate's priority
//	is a borrower                            is within its quota, or has a higher priority
//	is no borrower                           has a higher priority, and either would not borrow
//	                                         or is in the same team
//
// So no chain of preemptions leads back to its first world. The first case exists because loans
// have overtaken their lender. The second is for worlds that block GPUs without using any.
//
// Borrowers are preempted before the others, each in the order of compareCandidates. Until it
// preempts, a pass finds the candidates once, and the eligible ones once for each preemptor.
//
// Tests: TestPreempt_NeedsAPreemptibleWorldOfALowerPriority,
// TestPreempt_BorrowersOnlyForAWorldWithinItsQuota, TestPreempt_AWorldWithoutGPUsThatNoQuotaCovers,
// TestVictims_AreBorrowersThenLowThenWithLittleWork, TestPlan_PreemptsNeitherInVainNorInACircle.

// candidates are the running worlds that a preemption can count on.
type candidates struct {
	// borrowers and others may be preempted at once. Both are sorted by compareCandidates.
	borrowers, others []*world
	// young are still protected by min-run. The oldest comes first.
	young []*world
	// ending stop for good and are not victims yet, so their room becomes free anyway.
	ending []*world
	// staying is the allocation of each team, without its worlds that end or are victims already.
	staying map[string]fsm.Room

	goneNs    int64 // when all of borrowers, others and ending would be gone
	soonestNs int64 // when the quickest of borrowers, others and young would be gone

	// Caches.
	soonFree map[sizedChoice][]feasibleHost // hosts that may have room by soonestNs
	eligible map[preemptor]*eligible
	// failedAt is 1 more than the number of reservations when a search for victims last failed. It is
	// 0 if no search has failed.
	failedAt int
}

// findCandidates sorts the worlds that ran when the pass began into the lists of candidates.
func (p *pass) findCandidates() *candidates {
	found := &candidates{
		soonestNs: never,
		staying:   map[string]fsm.Room{},
		soonFree:  map[sizedChoice][]feasibleHost{},
		eligible:  map[preemptor]*eligible{},
	}
	for name, held := range p.pool.held {
		found.staying[name] = held.All
	}
	var order []rankedCandidate
	for _, v := range p.pool.running {
		isVictim := v.endNs == never && v.Record.Preemption != nil
		switch {
		case isVictim || p.isEnding(v):
			p.noteLeavingWorld(found, v)
		case !v.isPreemptible || v.hasClaim:
			continue
		case slices.Contains(p.preempted, v):
			found.staying[v.team] = found.staying[v.team].Minus(v.Held)
		case p.nowNs-v.placedNs < p.settings.GetMinRunNs():
			found.young = append(found.young, v)
			found.soonestNs = min(found.soonestNs, p.goneNs(v))
		default:
			order = append(order, p.rankCandidate(v))
			found.soonestNs = min(found.soonestNs, p.goneNs(v))
			found.goneNs = max(found.goneNs, p.goneNs(v))
		}
	}
	slices.SortFunc(order, compareCandidates)
	slices.SortStableFunc(found.young, func(a, b *world) int { return cmp.Compare(a.placedNs, b.placedNs) })
	for _, v := range order {
		if exceedsQuota(p.limits[v.team], found.staying[v.team], v.Held) {
			found.borrowers = append(found.borrowers, v.world)
		} else {
			found.others = append(found.others, v.world)
		}
	}
	return found
}

// noteLeavingWorld accounts for a world that ends, or that is a victim already. The room of a
// victim is promised to its preemptor, so that world is not listed.
func (p *pass) noteLeavingWorld(found *candidates, v *world) {
	rec := v.Record
	if fsm.OnlyReserved(rec.Spec) { // it counts toward no limit, and frees no host of the pool
		return
	}
	found.staying[rec.Team] = found.staying[rec.Team].Minus(v.Held)
	if rec.Preemption == nil {
		found.ending = append(found.ending, v)
		found.goneNs = max(found.goneNs, p.goneNs(v))
	}
}

// rankedCandidate is a candidate with the keys by which it is sorted.
type rankedCandidate struct {
	*world
	priority     int32
	stopsUnsaved bool // it has work to lose, and would be stopped without a save
	lostWork     float64
}

func (p *pass) rankCandidate(v *world) rankedCandidate {
	r := rankedCandidate{world: v, priority: v.priority, lostWork: p.lostWork(v)}
	if r.lostWork > 0 {
		r.stopsUnsaved = v.Record.SavedNs == 0 || p.settings.GetPreemptWaitNs() == 0
	}
	return r
}

// lostWork returns the size of a world times the time since its last save, or since its start.
func (p *pass) lostWork(v *world) float64 {
	if v.Record.RunningSinceNs == 0 {
		return 0
	}
	size := max(v.Held.GPUs, v.Held.Slots)
	sinceNs := v.Record.RunningSinceNs
	if v.Record.SavedNs != 0 { // after a restore, the start may lie before 0
		sinceNs = max(sinceNs, v.Record.SavedNs)
	}
	return float64(size) * float64(p.nowNs-sinceNs)
}

// compareCandidates puts the better victim first. It prefers a lower priority, then a world that
// can save before it stops, then less lost work, and then the newer world.
func compareCandidates(a, b rankedCandidate) int {
	switch {
	case a.priority != b.priority:
		return cmp.Compare(a.priority, b.priority)
	case !a.stopsUnsaved && b.stopsUnsaved:
		return -1
	case a.stopsUnsaved && !b.stopsUnsaved:
		return +1
	case a.lostWork != b.lostWork:
		return cmp.Compare(a.lostWork, b.lostWork)
	}
	return cmp.Compare(b.generation, a.generation)
}

// preemptor has all properties of a waiting world that decide which candidates it may preempt.
type preemptor struct {
	priority  int32
	standing  standing
	team      string // set only if the world would borrow
	needsGPUs bool
	atOnce    bool   // the world waits neither for min-run nor for the victims of others
	lender    *world // the world itself, if it has loans and would not borrow
}

// mayPreempt reports whether v is eligible for a preemptor. borrows is true if v is a borrower.
func (p *pass) mayPreempt(by preemptor, v *world, borrows bool) bool {
	if v.isLoanOf(by.lender) {
		return true
	}
	hasRightToGPUs := by.standing == isWithin && by.needsGPUs
	if hasRightToGPUs && v.Held.GPUs == 0 && v.priority <= by.priority {
		if limits := p.limits[v.team]; limits == nil || limits.Slots == nil { // no quota covers v
			return true
		}
	}
	isLower := v.priority < by.priority
	switch {
	case borrows:
		return isLower || by.standing == isWithin
	case by.standing == wouldBorrow:
		return isLower && v.team == by.team
	}
	return isLower
}

// eligible is the candidates that one preemptor may preempt, and the room that they would free.
// Most worlds of a long queue would not fit even in all of that room, which is cheap to check.
type eligible struct {
	worlds []*world // these may be preempted at once, borrowers first
	young  []*world // these may be preempted after their min-run, in this order

	// These two sums also include the worlds that are leaving anyway.
	held  map[string]fsm.Room // the allocations, by team
	freed []fsm.Room          // by the index of the node

	hosts map[*choice][]feasibleHost // the cache of hostsOf
	// unreservedRoom is the room of the eligible and ending worlds on which no reservation counted.
	// It was computed when candidates.failedAt had the value of failedAt.
	unreservedRoom []fsm.Room
	failedAt       int
}

// eligibleFor returns the eligible candidates of a preemptor. Equal preemptors share the result.
func (p *pass) eligibleFor(by preemptor) *eligible {
	found := p.candidates
	if e := found.eligible[by]; e != nil {
		return e
	}
	e := &eligible{held: map[string]fsm.Room{}, hosts: map[*choice][]feasibleHost{}}
	found.eligible[by] = e
	e.worlds = p.appendEligible(nil, by, found.borrowers, true)
	e.worlds = p.appendEligible(e.worlds, by, found.others, false)
	e.young = slices.DeleteFunc(slices.Clone(found.young), func(v *world) bool {
		return by.atOnce || !p.mayPreempt(by, v, exceedsQuota(p.limits[v.team], found.staying[v.team], v.Held))
	})
	if len(e.worlds)+len(e.young) == 0 && !by.atOnce { // preempt gives up, and reads no sums
		return e
	}

	e.freed = make([]fsm.Room, len(p.nodes))
	leaving := slices.Concat(e.worlds, e.young, found.ending)
	if !by.atOnce {
		leaving = append(leaving, p.victims...)
	}
	for _, v := range leaving {
		e.held[v.team] = e.held[v.team].Plus(v.Held)
		p.addRoom(e.freed, v, +1)
	}
	return e
}

// appendEligible appends the eligible ones among some sorted candidates to a list. borrow is true
// if those candidates are borrowers.
func (p *pass) appendEligible(list []*world, by preemptor, sorted []*world, borrow bool) []*world {
	needsLowerPriority := by.standing != isWithin && by.lender == nil
	for _, v := range sorted {
		if p.mayPreempt(by, v, borrow) {
			list = append(list, v)
		} else if needsLowerPriority && v.priority >= by.priority {
			break // no later candidate has a lower priority
		}
	}
	return list
}

// view is the room of a host once all eligible and leaving worlds have gone.
func (e *eligible) view(n *node) fsm.Room { return n.free.Plus(e.freed[n.index]).Min(n.size) }

// hostsOf returns the hosts of a choice that would then have a free slot.
func (e *eligible) hostsOf(c *choice) []feasibleHost {
	hosts, ok := e.hosts[c]
	if !ok {
		for _, one := range c.all {
			if one.free.Slots+e.freed[one.index].Slots > 0 {
				hosts = append(hosts, one)
			}
		}
		e.hosts[c] = hosts
	}
	return hosts
}

// mayFit is a cheap check that returns false if a search for victims would fail. It only checks
// after some search has failed. Then most others would fail too, because of min-run or
// reservations. atOnce is as in preemptor.
func (s *victimSearch) mayFit(atOnce bool) bool {
	w := s.q.w
	if s.candidates.failedAt == 0 || len(w.Places) > 0 {
		return true
	}
	by := s.preemptor
	by.atOnce = atOnce
	e := s.eligibleFor(by)
	if e.failedAt != s.candidates.failedAt {
		s.countUnreservedRoom(e)
	}
	open := s.openTo(w, idleView, s.endNs)
	most := func(n *node) fsm.Room { return open(n).Plus(e.unreservedRoom[n.index]).Min(e.view(n)) }
	return s.fits(search{w: w, hosts: e.hostsOf(s.choiceOf(w)), room: most, restraints: unrestrained})
}

// countUnreservedRoom computes e.unreservedRoom for the present reservations.
func (p *pass) countUnreservedRoom(e *eligible) {
	e.failedAt = p.candidates.failedAt
	e.unreservedRoom = append(e.unreservedRoom[:0], make([]fsm.Room, len(p.nodes))...) // zeroes the old buffer
	for _, v := range slices.Concat(e.worlds, e.young, p.candidates.ending) {
		for _, place := range v.Places {
			if n := p.nodeOf(place.Host); n != nil && !n.reservation.countsOn(v) {
				e.unreservedRoom[n.index] = e.unreservedRoom[n.index].Plus(place.Room)
			}
		}
	}
}
