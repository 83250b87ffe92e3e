package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// victimSearch is the search for the victims of one world.
type victimSearch struct {
	*pass
	preemptor
	q     search
	team  *team
	need  fsm.Room
	endNs int64 // of the world, if it waits for victims
}

// preempt makes room for a world that waits for a reason, if it then fits. It returns the victims,
// or a prospect, or neither.
func (p *pass) preempt(w *world, v *verdict, why *reason) ([]*world, *reservation) {
	hasLoans := len(p.loansOf(w)) > 0
	if v.cannotPreempt && !hasLoans || why.limit.IsQuota || w.onlyReserved { // no victim counts toward that limit
		return nil, nil
	}
	v.cannotPreempt = true
	if p.candidates == nil {
		p.candidates = p.findCandidates()
	}
	s := victimSearch{
		pass: p, preemptor: preemptor{priority: w.priority},
		team: v.team, need: p.likelyNeed(w), endNs: w.endFrom(p.candidates.goneNs),
	}
	if s.standing = v.team.standingOf(w, s.need); s.standing == wouldBorrow {
		s.preemptor.team = w.team
	}
	// A borrower only recalls its loans. With a claim it would overtake worlds within their quota.
	if s.needsGPUs = s.need.GPUs > 0; hasLoans && s.standing != wouldBorrow {
		s.lender = w
	}
	e := p.eligibleFor(s.preemptor)
	if len(e.worlds)+len(e.young) == 0 {
		return nil, nil
	}
	s.q = search{w: w, hosts: v.choice.all, room: e.view}
	if len(w.Places) == 0 {
		s.q.hosts = e.hostsOf(v.choice)
	}
	t := *v.team
	if why.limit.PerUser && slices.ContainsFunc(e.worlds, w.hasOwnerOf) {
		t.held = t.held.ByOwner(nil) // the search finds out whether those suffice
	}
	if t.held.All = t.held.All.Minus(e.held[w.team]); t.refuses(w, w.need(), fsm.Room{}, s.endNs) != nil || !p.fits(s.q) {
		return nil, nil
	}
	s.q.room, s.q.slack = p.openTo(w, p.freedView, s.endNs), mostFreeFirst
	victims, l, prospect := s.decide(e)
	if l == nil {
		if prospect == nil && len(p.reservations) > 0 {
			why.victimsAreReserved = !p.fits(search{w: w, hosts: s.q.hosts, room: p.openTo(w, e.view, s.endNs)})
		}
		return nil, prospect
	}
	places := p.messages(l.partsOf(w))
	m := &musterv1.Preempt{Place: places[0], Others: places[1:]}
	for _, victim := range victims {
		m.Victims = append(m.Victims, victim.generation)
	}
	slices.Sort(m.Victims)
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Preempt{Preempt: m}})
	return victims, nil
}

// decide returns victims with the layout that they make room for, or a prospect, or neither.
func (s *victimSearch) decide(e *eligible) (victims []*world, l *layout, prospect *reservation) {
	w := s.q.w
	if s.team.standingOf(w, s.need.Plus(s.team.promised)) != s.standing { // earlier worlds will use the quota
		return nil, nil, nil
	}
	if prospect = s.awaitSoonest(); prospect != nil {
		return nil, nil, prospect
	}
	atOnce, mayWait := s.mayFit(true), s.prospects < maxMinRunProspects
	if !atOnce && !(mayWait && s.mayFit(false)) {
		return nil, nil, nil
	}
	old, young := s.useful(e)
	if atOnce {
		if victims, l = s.best(old); l == nil {
			s.candidates.vainAt = len(s.reservations) + 1
		}
	}
	if l == nil && len(young) > 0 && mayWait {
		victims, l, _ = s.among(append(old, young...))
	}
	if l == nil {
		s.candidates.vainAt = len(s.reservations) + 1
		return nil, nil, nil
	}
	fromNs, goneNs, ends := s.nowNs, s.nowNs, s.limitedFor(w)
	for _, v := range victims {
		fromNs = max(fromNs, s.protectedNs(v))
	}
	for _, v := range victims {
		if goneNs = max(goneNs, s.goneNs(v)); !s.isEnding(v) {
			goneNs = max(goneNs, fromNs+s.yieldNs(v))
		}
		if fromNs == s.nowNs && v.isLoanOf(s.lender) { // a claim is surer than a recall
			ends = s.limited()
		}
	}
	ends = endingBy(ends, goneNs)
	switch prospect = s.awaitEnds(ends, s.hostsAfter(ends)); {
	case prospect != nil || !slices.ContainsFunc(victims, func(v *world) bool { return !s.isEnding(v) }):
		return nil, nil, prospect
	case fromNs > s.nowNs:
		return nil, nil, s.awaitMinRun(victims, l, fromNs)
	}
	return victims, l, nil
}

// likelyNeed returns the room that w needs, with the GPUs that its slots may bring.
func (p *pass) likelyNeed(w *world) (need fsm.Room) {
	if w.gang != nil {
		for _, m := range w.gang.members {
			if !m.onlyReserved {
				need = need.Plus(p.likelyNeed(m))
			}
		}
		return need
	}
	if need = w.need(); w.demand.SlotGPUs && p.choiceOf(w).hasSlotGPUs {
		need.GPUs = need.Slots
	}
	return need
}

// best returns few victims, and the layout that they make room for; nil if there is none. It tries
// those that lose the least work first. If that takes several, it also tries large ones first, but
// none for being larger than the world needs.
func (s *victimSearch) best(byWork []*world) (victims []*world, l *layout) {
	victims, l, possible := s.among(byWork)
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
	if others, other, _ := s.among(s.allowed(bySize, false)); other != nil && (l == nil || len(others) < len(victims)) {
		return others, other
	}
	return victims, l
}

// useful returns the eligible worlds whose end could give the world a host, or room in its team. It
// narrows the search to such hosts.
func (s *victimSearch) useful(e *eligible) (old, young []*world) {
	w := s.q.w
	if w.gang == nil && w.isPlain() {
		least := cmp.Or(w.ranks%w.placeSize(), w.placeSize())
		s.q.hosts = slices.DeleteFunc(slices.Clone(s.q.hosts), func(c feasibleHost) bool {
			return !e.view(c.node).Covers(w.eachOn(c.node).Times(least))
		})
	}
	isOffered, isLimited := s.marks(s.q.hosts), !s.teamAllows(nil, s.need)
	isUseless := func(v *world) bool {
		return v == w || !(isLimited && v.team == w.team) && !slices.ContainsFunc(v.Places, func(place fsm.PoolPlace) bool {
			n := s.nodeOf(place.Host)
			return n != nil && (isOffered[n.index] || n.reserved)
		})
	}
	return slices.DeleteFunc(slices.Clone(e.worlds), isUseless), slices.DeleteFunc(slices.Clone(e.young), isUseless)
}

func youngestFirst(a, b *world) int {
	return cmp.Or(cmp.Compare(b.placedNs, a.placedNs), cmp.Compare(b.generation, a.generation))
}

// allowed returns those of some worlds that may be preempted: first borrowers, then the others,
// each in their order. With inTurn, a team ceases to borrow when the earlier ones have gone.
func (s *victimSearch) allowed(worlds []*world, inTurn bool) []*world {
	var borrowers, others []*world
	gone := map[string]fsm.Room{}
	for _, v := range worlds {
		team := v.team
		borrows := exceedsQuota(s.pool.limits[team], s.candidates.staying[team].Minus(gone[team]), v.Held)
		switch {
		case !s.takes(s.preemptor, v, borrows):
		case borrows:
			if borrowers = append(borrowers, v); inTurn {
				gone[team] = gone[team].Plus(v.Held)
			}
		default:
			others = append(others, v)
		}
	}
	return append(borrowers, others...)
}

// teamAllows reports whether the world may have some room when some worlds have gone.
func (s *victimSearch) teamAllows(gone []*world, need fsm.Room) bool {
	w, t := s.q.w, *s.team
	if t.limits == nil {
		return true
	}
	for _, v := range gone {
		if v.team == w.team {
			t.held = t.held.With(v.Record, v.Held.Times(-1))
		}
	}
	return t.refuses(w, need, fsm.Room{}, s.endNs) == nil
}

// among chooses victims in the order of a list. possible is false if even all of them would not do.
// Any borrower will do at first, so that the victims can be those of one host. But they must not
// take a team further below its quota than the largest of them does.
func (s *victimSearch) among(worlds []*world) (victims []*world, l *layout, possible bool) {
	if victims, l = s.least(worlds); l == nil {
		return nil, nil, false
	}
	chosen := slices.DeleteFunc(slices.Clone(victims), s.isEnding)
	slices.SortStableFunc(chosen, func(a, b *world) int { return compareRooms(a.Held, b.Held) })
	if len(s.allowed(chosen, true)) < len(chosen) {
		victims, l = s.least(s.allowed(worlds, true))
	}
	if l == nil { // those that have taken their teams above the quota
		victims, l = s.least(s.allowed(slices.SortedFunc(slices.Values(worlds), youngestFirst), true))
	}
	return victims, l, true
}

// least returns victims among the first of some worlds, and none without which the world would fit.
func (s *victimSearch) least(worlds []*world) (victims []*world, l *layout) {
	victims, l = s.inTheWay(worlds)
	needed := slices.DeleteFunc(slices.Clone(victims), s.isEnding)
	all := len(needed)
	if all < 2 {
		return victims, l
	}
	leaving := without{p: s.pass, worlds: slices.Concat(s.candidates.ending, needed)}
	leaving.set(len(leaving.worlds))
	q := s.q
	if len(q.w.Places) == 0 {
		q.hosts = slices.DeleteFunc(slices.Clone(q.hosts), func(c feasibleHost) bool { return !q.room(c.node).Covers(q.w.demand.Each) })
	}
	needed = slices.DeleteFunc(needed, func(v *world) bool { // another layout may do without it
		if s.leave(v, -1); s.fits(q) {
			if others := slices.DeleteFunc(slices.Clone(leaving.worlds), v.is); s.teamAllows(others, l.total(q.w)) {
				leaving.worlds, leaving.gone = others, len(others)
				return true
			}
		}
		s.leave(v, +1)
		return false
	})
	if leaving.set(0); len(needed) < all {
		if fewer, other := s.inTheWay(needed); other != nil {
			return fewer, other
		}
	}
	return victims, l
}

// inTheWay lets worlds go in their order until the world fits, and then spares each that its layout
// does not need.
func (s *victimSearch) inTheWay(worlds []*world) (victims []*world, l *layout) {
	w := s.q.w
	leaving := without{p: s.pass, worlds: slices.Concat(s.candidates.ending, worlds)}
	defer leaving.set(0)
	if !leaving.fewest(func() bool { return s.teamAllows(leaving.worlds[:leaving.gone], w.need()) && s.fits(s.q) }) {
		return nil, nil
	}
	if l = s.fit(s.q, w.request()); l == nil || len(l.nodes) > fsm.MaxClaimed {
		return nil, nil
	}
	rooms, total, gone := l.byNode(w), l.total(w), leaving.worlds[:leaving.gone]
	if s.team.standingOf(w, total) != s.standing {
		return nil, nil // its slots bring other GPUs than expected
	}
	isInTheWay := func(place fsm.PoolPlace) bool {
		n := s.nodeOf(place.Host)
		need, ok := rooms[n]
		return ok && !s.q.room(n).Covers(need)
	}
	var spared []*world
	for _, v := range slices.Backward(gone) {
		if s.leave(v, -1); slices.ContainsFunc(v.Places, isInTheWay) {
			s.leave(v, +1)
			victims = append(victims, v)
		} else {
			spared = append(spared, v)
		}
	}
	for _, v := range slices.Backward(spared) {
		if s.leave(v, +1); v.team == w.team && !s.teamAllows(victims, total) {
			victims = append(victims, v)
		}
	}
	if !s.teamAllows(victims, total) {
		return nil, nil
	}
	return victims, l
}
