package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A world that cannot start may preempt eligible candidates (candidates.go), but only if it then
// fits in the hosts and in the limits of its team. It gets a claim on that room (claim.go).
//
// preempt first checks that the world would fit without all eligible candidates. Then the first of
// these cases decides (victimsOrProspect):
//
//	earlier prospects change the world's standing with its quota    nothing
//	time limits make room before any candidate could be gone        a prospect (prospect.go)
//	no set of victims makes room in time for a drain (drains.go)    nothing
//	time limits make room before the chosen victims would be gone   a prospect
//	all chosen victims are ending anyway                            nothing
//	the world's caller gives up before the victims would be gone    nothing
//	min-run still protects a chosen victim                          a prospect
//	otherwise                                                       the victims are preempted
//
// The search for victims has four layers, each of which calls the next:
//
//  1. bestVictims tries two orders of the candidates, and takes the result with fewer victims.
//  2. victimsWithinQuotas keeps the victims from taking a team too far below its quota.
//  3. minimalVictims spares each victim without which some other layout would fit.
//  4. victimsInTheWay removes candidates in order until the world fits, and chooses a layout.
//
// The search counts on worlds that are ending anyway. Those in the way are listed as victims too,
// so that the claim keeps their room. It takes no room that is reserved for an earlier world.
//
// Tests: TestVictims_AreFew, TestPlan_NeedsEachVictim, TestPreempt_LeavesATeamItsQuota,
// TestPreempt_TakesNoRoomThatIsReservedForAnEarlierWorld, TestUserLimit_PreemptsOnlyThatUser.
// Scripts in fsm/testdata: preempt_at_once.txt, preempt_lost_device.txt.

// victimSearch is the search for the victims of one world, which is q.w.
type victimSearch struct {
	*pass
	preemptor
	q     search
	team  *team
	need  fsm.Room // see likelyNeed
	endNs int64    // when the world ends if it first waits for victims

	// These belong to findTimelyVictims.
	deadlineNs     int64 // the world must have ended by then; may be never
	hasMissedDrain bool  // the best victims were too slow
}

// preempt makes room for a world that waits for a reason, if it then fits. It returns the
// preemption that it has decided, or a prospect, or neither.
func (p *pass) preempt(w *world, v *verdict, why *reason) (*preemption, *reservation) {
	hasLoans := len(p.loansOf(w)) > 0
	switch {
	case v.cannotPreempt && !hasLoans: // an earlier world of its kind has tried
		return nil, nil
	case v.tooLongNs != 0 && w.lengthNs >= v.tooLongNs && !hasLoans:
		return nil, nil
	case why.limit.IsQuota: // only worlds that are not preemptible count toward that limit
		return nil, nil
	case w.onlyReserved:
		return nil, nil
	}
	if w.givesUpNs() == never { // otherwise a more patient world of its kind may still succeed
		v.cannotPreempt = true
	}
	if p.candidates == nil {
		p.candidates = p.findCandidates()
	}
	s := p.newVictimSearch(w, v.team, hasLoans)
	e := p.eligibleFor(s.preemptor)
	if len(e.worlds)+len(e.young) == 0 {
		return nil, nil
	}

	// Check whether the world would fit if all eligible candidates were gone.
	s.q = search{w: w, hosts: v.choice.all, room: e.view}
	if len(w.Places) == 0 {
		s.q.hosts = e.hostsOf(v.choice)
	}
	if !s.teamMayAllow(e, why) || !p.fits(s.q) {
		return nil, nil
	}

	s.q.room = p.openTo(w, p.freedView, s.endNs)
	s.q.slack = mostFreeFirst
	victims, l, prospect := s.victimsOrProspect(e)
	if l != nil {
		p.addPreempt(p.preemptMessage(w, l, victims))
		return &preemption{victims, l}, nil
	}
	if prospect == nil && s.hasMissedDrain { // a shorter world of its kind may still succeed
		v.cannotPreempt, v.tooLongNs = false, w.lengthNs
		why.victimsAreTooSlow = true
	}
	if prospect == nil && len(p.reservations) > 0 {
		why.victimsAreReserved = !p.fits(search{w: w, hosts: s.q.hosts, room: p.openTo(w, e.view, s.endNs)})
	}
	return nil, prospect
}

// newVictimSearch returns a search for w, which is in team t. The caller sets q.
func (p *pass) newVictimSearch(w *world, t *team, hasLoans bool) victimSearch {
	need := p.likelyNeed(w)
	by := preemptor{priority: w.priority, standing: t.standingOf(w, need), needsGPUs: need.GPUs > 0}
	if by.standing == wouldBorrow {
		by.team = w.team
	}
	// A lender that would borrow only recalls its loans. With a claim it would overtake worlds that
	// are within their quota.
	if hasLoans && by.standing != wouldBorrow {
		by.lender = w
	}
	return victimSearch{pass: p, preemptor: by, team: t, need: need, endNs: w.endFrom(p.candidates.goneNs), deadlineNs: never}
}

// likelyNeed returns the room that w needs within the limits of its team, with the GPUs that its
// slots may bring, and the rest of whole hosts.
func (p *pass) likelyNeed(w *world) (need fsm.Room) {
	if w.gang != nil {
		for _, m := range w.gang.members {
			if !m.onlyReserved {
				need = need.Plus(p.likelyNeed(m))
			}
		}
		return need
	}
	need = p.leastNeed(w)
	if w.demand.SlotGPUs && p.choiceOf(w).hasSlotGPUs {
		need.GPUs = need.Slots
	}
	return need
}

// teamMayAllow returns false if the team would refuse the world even without all eligible
// candidates. why is the reason for which the world waits.
func (s *victimSearch) teamMayAllow(e *eligible, why *reason) bool {
	w := s.q.w
	t := *s.team
	if why.limit.PerUser && slices.ContainsFunc(e.worlds, w.hasOwnerOf) {
		// Assume that the owner has no allocation. The search checks whether its candidates suffice.
		t.held = t.held.ByOwner(nil)
	}
	t.held.All = t.held.All.Minus(e.held[w.team])
	return t.refuses(w, w.need(), fsm.Room{}, s.endNs) == nil
}

// preemptMessage returns the command that preempts some victims, and claims a layout for w.
func (p *pass) preemptMessage(w *world, l *layout, victims []*world) *musterv1.Preempt {
	places := p.messages(l.partsOf(w))
	return &musterv1.Preempt{Place: places[0], Others: places[1:], Victims: sortedGenerations(victims)}
}

func sortedGenerations(worlds []*world) (generations []uint64) {
	for _, w := range worlds {
		generations = append(generations, w.generation)
	}
	slices.Sort(generations)
	return generations
}

func (p *pass) addPreempt(m *musterv1.Preempt) {
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Preempt{Preempt: m}})
}

// victimsOrProspect returns victims with the layout that they make room for, or a prospect, or
// neither.
func (s *victimSearch) victimsOrProspect(e *eligible) (victims []*world, l *layout, prospect *reservation) {
	w := s.q.w
	if s.team.standingOf(w, s.need.Plus(s.team.promised)) != s.standing { // earlier worlds will use the quota
		return nil, nil, nil
	}
	prospect = s.awaitSoonest()
	if prospect != nil {
		return nil, nil, prospect
	}
	victims, l = s.findTimelyVictims(e)
	if l == nil {
		return nil, nil, nil
	}

	fromNs, goneNs := s.preemptionTimes(victims)
	ends := s.withKnownEndsFor(w)
	isLoan := func(v *world) bool { return v.isLoanOf(s.lender) }
	if fromNs == s.nowNs && slices.ContainsFunc(victims, isLoan) {
		ends = s.withKnownEnds() // count on no recall, since a claim is surer
	}
	ends = endingBy(ends, goneNs)
	prospect = s.awaitEnds(ends, s.hostsAfter(ends))

	wouldGoOn := func(v *world) bool { return !s.isEnding(v) }
	switch {
	case prospect != nil:
		return nil, nil, prospect
	case !slices.ContainsFunc(victims, wouldGoOn), goneNs > w.givesUpNs():
		return nil, nil, nil
	case fromNs > s.nowNs:
		return nil, nil, s.awaitMinRun(victims, l, fromNs)
	}
	return victims, l, nil
}

// givesUpNs returns when the caller of a waiting world withdraws it, as with salloc --immediate. A
// world of a job has waited for its dependencies, so it may have no time left.
func (w *world) givesUpNs() int64 {
	patienceNs := w.Record.Spec.GetLease().GetPatienceNs()
	switch {
	case patienceNs <= 0:
		return never
	case w.Record.Replica != nil:
		return w.attemptSinceNs
	}
	return w.attemptSinceNs + min(patienceNs, never/2)
}

// preemptionTimes returns when some victims can be preempted together, and when all are then gone.
func (p *pass) preemptionTimes(victims []*world) (fromNs, goneNs int64) {
	fromNs, goneNs = p.nowNs, p.nowNs
	for _, v := range victims {
		fromNs = max(fromNs, p.protectedUntilNs(v))
	}
	for _, v := range victims {
		goneNs = max(goneNs, p.goneNs(v))
		if !p.isEnding(v) {
			goneNs = max(goneNs, fromNs+p.yieldNs(v))
		}
	}
	return fromNs, goneNs
}

// findVictims returns victims, and the layout that they make room for. The layout is nil if it
// finds none. It only considers young candidates if the others do not suffice.
func (s *victimSearch) findVictims(e *eligible) (victims []*world, l *layout) {
	mayFitAtOnce := s.mayFit(true)
	mayAwaitMinRun := s.prospects < maxMinRunProspects
	if !mayFitAtOnce {
		mayFitLater := mayAwaitMinRun && s.mayFit(false)
		if !mayFitLater {
			return nil, nil
		}
	}
	old, young := s.usefulCandidates(e)
	if mayFitAtOnce {
		victims, l = s.bestVictims(old)
		if l != nil {
			return victims, l
		}
		s.noteFailedSearch()
	}
	if len(young) > 0 && mayAwaitMinRun {
		victims, l, _ = s.victimsWithinQuotas(append(old, young...))
		if l != nil {
			return victims, l
		}
	}
	s.noteFailedSearch()
	return nil, nil
}

// noteFailedSearch makes mayFit check the later worlds of the queue.
func (s *victimSearch) noteFailedSearch() { s.candidates.failedAt = len(s.reservations) + 1 }

// usefulCandidates returns the eligible candidates whose end could give the world a host, or room
// in its team. It may also narrow s.q to the hosts that could then take a place.
func (s *victimSearch) usefulCandidates(e *eligible) (old, young []*world) {
	w := s.q.w
	if w.gang == nil && w.isPlain() {
		smallestPlace := cmp.Or(w.ranks%w.placeSize(), w.placeSize())
		s.q.hosts = slices.DeleteFunc(slices.Clone(s.q.hosts), func(c feasibleHost) bool {
			return !e.view(c.node).Covers(w.eachOn(c.node).Times(smallestPlace))
		})
	}
	isOffered := s.markHosts(s.q.hosts)
	needsRoomInTeam := !s.teamAllows(nil, s.need)
	isOnUsableHost := func(place fsm.PoolPlace) bool {
		n := s.nodeOf(place.Host)
		return n != nil && (isOffered[n.index] || n.reserved)
	}
	isUseless := func(v *world) bool {
		switch {
		case v == w, s.isTooSlow(v):
			return true
		case needsRoomInTeam && v.team == w.team:
			return false
		}
		return !slices.ContainsFunc(v.Places, isOnUsableHost)
	}
	return slices.DeleteFunc(slices.Clone(e.worlds), isUseless), slices.DeleteFunc(slices.Clone(e.young), isUseless)
}

// bestVictims returns few victims, and the layout that they make room for. The layout is nil if it
// finds none. It first tries the candidates that lose the least work. If that takes several, it
// also tries large ones first. A candidate that is larger than the need gets no such preference.
func (s *victimSearch) bestVictims(byWork []*world) (victims []*world, l *layout) {
	victims, l, possible := s.victimsWithinQuotas(byWork)
	if !possible || len(victims) == 1 {
		return victims, l
	}
	size := func(v *world) fsm.Room {
		if v.Held.GPUs > s.need.GPUs || v.Held.Slots > s.need.Slots {
			return fsm.Room{}
		}
		return v.Held
	}
	bySize := slices.Clone(byWork)
	slices.SortStableFunc(bySize, func(a, b *world) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), compareRooms(size(b), size(a)))
	})
	large, otherLayout, _ := s.victimsWithinQuotas(s.filterEligible(bySize, false))
	if otherLayout == nil {
		return victims, l
	}
	if l == nil || len(large) < len(victims) {
		return large, otherLayout
	}
	return victims, l
}

// victimsWithinQuotas chooses victims in the order of a list. possible is false if even all of the
// list would not suffice.
//
// At first any borrower will do, so that the victims can be those of one host. But together they
// must not take a team further below its quota than the largest of them does. If they would, the
// search is repeated with only as many borrowers as bring each team down to its quota.
func (s *victimSearch) victimsWithinQuotas(worlds []*world) (victims []*world, l *layout, possible bool) {
	victims, l = s.minimalVictims(worlds)
	if l == nil {
		return nil, nil, false
	}
	smallestFirst := slices.DeleteFunc(slices.Clone(victims), s.isEnding)
	slices.SortStableFunc(smallestFirst, func(a, b *world) int { return compareRooms(a.Held, b.Held) })
	if len(s.filterEligible(smallestFirst, true)) < len(smallestFirst) {
		victims, l = s.minimalVictims(s.filterEligible(worlds, true))
	}
	if l == nil { // try the youngest, which have taken their teams above the quota
		victims, l = s.minimalVictims(s.filterEligible(slices.SortedFunc(slices.Values(worlds), youngestFirst), true))
	}
	return victims, l, true
}

func youngestFirst(a, b *world) int {
	return cmp.Or(cmp.Compare(b.placedNs, a.placedNs), cmp.Compare(b.generation, a.generation))
}

// filterEligible returns the eligible ones among some candidates: first the borrowers, then the
// others, each in their order. With inTurn, a candidate only counts as a borrower if its team is
// still above the quota without the earlier borrowers.
func (s *victimSearch) filterEligible(worlds []*world, inTurn bool) []*world {
	var borrowers, others []*world
	gone := map[string]fsm.Room{}
	for _, v := range worlds {
		team := v.team
		borrows := exceedsQuota(s.limits[team], s.candidates.staying[team].Minus(gone[team]), v.Held)
		switch {
		case !s.mayPreempt(s.preemptor, v, borrows):
			continue
		case borrows:
			borrowers = append(borrowers, v)
			if inTurn {
				gone[team] = gone[team].Plus(v.Held)
			}
		default:
			others = append(others, v)
		}
	}
	return append(borrowers, others...)
}

// minimalVictims returns victims among the first of some candidates. It spares each victim without
// which the world would fit in another layout.
func (s *victimSearch) minimalVictims(worlds []*world) (victims []*world, l *layout) {
	victims, l = s.victimsInTheWay(worlds)
	needed := slices.DeleteFunc(slices.Clone(victims), s.isEnding)
	all := len(needed)
	if all < 2 {
		return victims, l
	}
	needed = s.dropNeedlessVictims(needed, l)
	if len(needed) == all {
		return victims, l
	}
	fewer, otherLayout := s.victimsInTheWay(needed)
	if otherLayout == nil {
		return victims, l
	}
	return fewer, otherLayout
}

// dropNeedlessVictims lets each victim stay in turn, and drops it from the list if the world still
// fits somewhere. The team must still allow the room of layout l. The result overwrites the list.
func (s *victimSearch) dropNeedlessVictims(victims []*world, l *layout) []*world {
	leaving := viewWithout{p: s.pass, worlds: slices.Concat(s.candidates.ending, victims)}
	leaving.setGone(len(leaving.worlds))
	q := s.q
	if len(q.w.Places) == 0 {
		q.hosts = slices.DeleteFunc(slices.Clone(q.hosts), func(c feasibleHost) bool {
			return !q.room(c.node).Covers(q.w.demand.Each)
		})
	}
	needed := victims[:0]
	for _, v := range victims {
		s.addFreedRoom(v, -1)
		if s.fits(q) {
			others := slices.DeleteFunc(slices.Clone(leaving.worlds), v.is)
			if s.teamAllows(others, l.total(q.w)) {
				leaving.worlds, leaving.gone = others, len(others) // v keeps its room
				continue
			}
		}
		s.addFreedRoom(v, +1)
		needed = append(needed, v)
	}
	leaving.setGone(0)
	return needed
}

// victimsInTheWay removes the ending worlds and then some candidates in their order, until the
// world fits. It returns a layout in that room, and the removed worlds that this layout needs.
func (s *victimSearch) victimsInTheWay(worlds []*world) (victims []*world, l *layout) {
	w := s.q.w
	leaving := viewWithout{p: s.pass, worlds: slices.Concat(s.candidates.ending, worlds)}
	defer leaving.setGone(0)
	isEnough := func() bool { return s.teamAllows(leaving.worlds[:leaving.gone], s.leastNeed(w)) && s.fits(s.q) }
	fits := leaving.findFewest(isEnough)
	if !fits {
		return nil, nil
	}
	l = s.fit(s.q, w.request())
	if l == nil || len(l.nodes) > fsm.MaxClaimed {
		return nil, nil
	}
	total := l.total(w)
	if s.team.standingOf(w, total) != s.standing { // its slots bring other GPUs than expected
		return nil, nil
	}
	victims = s.victimsOfLayout(l, total, leaving.worlds[:leaving.gone])
	if !s.teamAllows(victims, total) {
		return nil, nil
	}
	return victims, l
}

// victimsOfLayout returns those of the gone worlds that a layout with some total room needs. The
// view must be without the gone worlds, and is so again afterwards.
func (s *victimSearch) victimsOfLayout(l *layout, total fsm.Room, gone []*world) (victims []*world) {
	w := s.q.w
	needs := l.byNode(w)
	isInTheWay := func(place fsm.PoolPlace) bool {
		n := s.nodeOf(place.Host)
		need, ok := needs[n]
		return ok && !s.q.room(n).Covers(need)
	}
	// Put the worlds back, the last first. A world is a victim if a host then lacks room.
	var spared []*world
	for _, v := range slices.Backward(gone) {
		s.addFreedRoom(v, -1)
		if slices.ContainsFunc(v.Places, isInTheWay) {
			s.addFreedRoom(v, +1)
			victims = append(victims, v)
		} else {
			spared = append(spared, v)
		}
	}
	// Remove the spared worlds again. Those of the world's team are victims until its limits suffice.
	for _, v := range slices.Backward(spared) {
		s.addFreedRoom(v, +1)
		if v.team == w.team && !s.teamAllows(victims, total) {
			victims = append(victims, v)
		}
	}
	return victims
}

// teamAllows reports whether the world may have some room once some other worlds have gone.
func (s *victimSearch) teamAllows(gone []*world, need fsm.Room) bool {
	return s.team.allowsWhenGone(s.q.w, gone, need, s.endNs)
}

// allowsWhenGone reports whether w may have some room until a time, once some other worlds have
// gone. Those may be of any team.
func (t *team) allowsWhenGone(w *world, gone []*world, need fsm.Room, endNs int64) bool {
	if t.limits == nil {
		return true
	}
	later := *t
	for _, v := range gone {
		if v.team == w.team {
			later.held = later.held.With(v.Record, v.Held.Times(-1))
		}
	}
	return later.refuses(w, need, fsm.Room{}, endNs) == nil
}
