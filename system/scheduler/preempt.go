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

// preempt makes room for a world that waits for a reason, if it then fits. It returns the victims;
// else nil.
func (p *pass) preempt(w *world, v *verdict, why *reason) []*world {
	if v.cannotPreempt || why.limit.IsQuota || fsm.OnlyReserved(w.Record.Spec) { // no victim counts toward that limit
		return nil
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
		s.preemptor.team = w.Record.Team
	}
	e := p.eligibleFor(s.preemptor)
	if v.eligible = e; len(e.worlds) == 0 {
		return nil
	}
	s.q = search{w: w, hosts: v.choice.all, room: unreserved(e.view, s.endNs)}
	if len(w.Places) == 0 {
		s.q.hosts = e.hostsOf(v.choice)
	}
	t := *v.team
	if why.limit.PerUser && slices.ContainsFunc(e.worlds, w.hasOwnerOf) {
		t.held = t.held.ByOwner(nil) // the search finds out whether those suffice
	}
	if t.held.All = t.held.All.Minus(e.held[w.Record.Team]); t.refuses(w, w.need(), fsm.Room{}, s.endNs) != nil || !p.fits(s.q) {
		return nil
	}
	s.q.room, s.q.slack = unreserved(p.freedView, s.endNs), mostFreeFirst
	victims, l := s.best(e.worlds)
	if l == nil {
		return nil
	}
	places := p.messages(l.partsOf(w))
	m := &musterv1.Preempt{Place: places[0], Others: places[1:]}
	for _, victim := range victims {
		m.Victims = append(m.Victims, victim.generation)
	}
	slices.Sort(m.Victims)
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Preempt{Preempt: m}})
	return victims
}

// likelyNeed returns the room that w needs, with the GPUs that its slots may bring.
func (p *pass) likelyNeed(w *world) (need fsm.Room) {
	if w.gang != nil {
		for _, m := range w.gang.members {
			if !fsm.OnlyReserved(m.Record.Spec) {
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
func (s *victimSearch) best(worlds []*world) (victims []*world, l *layout) {
	if s.fitsSoon() {
		return nil, nil
	}
	byWork := slices.DeleteFunc(slices.Clone(worlds), s.isUseless)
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

// isUseless reports whether the end of v would give the world neither a host nor room in its team.
func (s *victimSearch) isUseless(v *world) bool {
	w := s.q.w
	return v == w || v.Record.Team != w.Record.Team && !slices.ContainsFunc(v.Places, func(place fsm.PoolPlace) bool {
		n := s.nodeOf(place.Host)
		if n == nil {
			return false
		}
		_, ok := s.feasible(w, n)
		return ok
	})
}

// allowed returns those of some worlds that may be preempted: first borrowers, then the others,
// each in their order. With inTurn, a team ceases to borrow when the earlier ones have gone.
func (s *victimSearch) allowed(worlds []*world, inTurn bool) []*world {
	var borrowers, others []*world
	gone := map[string]fsm.Room{}
	for _, v := range worlds {
		team := v.Record.Team
		borrows := exceedsQuota(s.pool.limits[team], s.candidates.staying[team].Minus(gone[team]), v.Held)
		switch {
		case !s.takes(v, borrows):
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

// fitsSoon reports whether the world fits once those have gone that are leaving already.
func (s *victimSearch) fitsSoon() bool {
	ending := without{p: s.pass, worlds: slices.Concat(s.candidates.ending, s.victims)}
	ending.set(len(ending.worlds))
	defer ending.set(0)
	q := s.q
	q.hosts = s.choiceOf(q.w).all
	return s.teamAllows(ending.worlds, q.w.need()) && s.fits(q)
}

// teamAllows reports whether the world may have some room when some worlds have gone.
func (s *victimSearch) teamAllows(gone []*world, need fsm.Room) bool {
	w, t := s.q.w, *s.team
	if t.limits == nil {
		return true
	}
	for _, v := range gone {
		if v.Record.Team == w.Record.Team {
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
	chosen := slices.DeleteFunc(slices.Clone(victims), func(v *world) bool { return v.Record.End != nil })
	slices.SortStableFunc(chosen, func(a, b *world) int { return compareRooms(a.Held, b.Held) })
	if len(s.allowed(chosen, true)) < len(chosen) {
		victims, l = s.least(s.allowed(worlds, true))
	}
	return victims, l, true
}

// least lets worlds go in their order until the world fits, and then spares each that its layout
// does not need.
func (s *victimSearch) least(worlds []*world) (victims []*world, l *layout) {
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
		if s.leave(v, +1); v.Record.Team == w.Record.Team && !s.teamAllows(victims, total) {
			victims = append(victims, v)
		}
	}
	if !s.teamAllows(victims, total) || !slices.ContainsFunc(victims, func(v *world) bool { return v.Record.End == nil }) {
		return nil, nil
	}
	return victims, l
}
