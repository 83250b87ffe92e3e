package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// hunt is the search for the victims of one world.
type hunt struct {
	*pass
	hunter
	q     search
	team  *team
	need  fsm.Room
	endNs int64 // of the world, if it waits for victims
}

// preempt makes room for a world that waits for a reason, if it then fits. It returns the victims;
// else nil.
func (p *pass) preempt(w *world, v *verdict, why *reason) []*world {
	if v.cannotPreempt || why.limit.IsAmount || fsm.OnlyReserved(w.Record.Spec) { // no victim counts toward that limit
		return nil
	}
	v.cannotPreempt = true
	if p.prey == nil {
		p.prey = p.findPrey()
	}
	h := hunt{pass: p, hunter: hunter{priority: w.priority}, team: v.team, need: p.likelyNeed(w), endNs: w.endFrom(p.prey.goneNs)}
	if h.standing = v.team.standingOf(w, h.need); h.standing == wouldBorrow {
		h.hunter.team = w.Record.Team
	}
	g := p.groundOf(h.hunter)
	if v.ground = g; len(g.worlds) == 0 {
		return nil
	}
	h.q = search{w: w, hosts: v.choice.all, room: unreserved(g.view, h.endNs)}
	if len(w.Places) == 0 {
		h.q.hosts = g.hostsOf(v.choice)
	}
	t := *v.team
	if t.held.All = t.held.All.Minus(g.held[w.Record.Team]); t.refuses(w, w.need(), fsm.Room{}, h.endNs) != nil || !p.fits(h.q) {
		return nil
	}
	h.q.room, h.q.slack = unreserved(p.freedView, h.endNs), mostFreeFirst
	victims, l := h.best(g.worlds)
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
func (h *hunt) best(worlds []*world) (victims []*world, l *layout) {
	if h.fitsSoon() {
		return nil, nil
	}
	byWork := slices.DeleteFunc(slices.Clone(worlds), h.isUseless)
	victims, l, possible := h.among(byWork)
	if !possible || len(victims) == 1 {
		return victims, l
	}
	size := func(v *world) fsm.Room {
		if v.Held.GPUs > h.need.GPUs || v.Held.Slots > h.need.Slots {
			return fsm.Room{}
		}
		return v.Held
	}
	bySize := slices.Clone(byWork)
	slices.SortStableFunc(bySize, func(a, b *world) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), compareRooms(size(b), size(a)))
	})
	if others, other, _ := h.among(h.allowed(bySize, false)); other != nil && (l == nil || len(others) < len(victims)) {
		return others, other
	}
	return victims, l
}

// isUseless reports whether the end of v would give the world neither a host nor room in its team.
func (h *hunt) isUseless(v *world) bool {
	w := h.q.w
	return v == w || v.Record.Team != w.Record.Team && !slices.ContainsFunc(v.Places, func(place fsm.PoolPlace) bool {
		n := h.nodeOf(place.Host)
		if n == nil {
			return false
		}
		_, ok := h.candidate(w, n)
		return ok
	})
}

// allowed returns those of some worlds that may be preempted: first borrowers, then the others,
// each in their order. With inTurn, a team ceases to borrow when the earlier ones have gone.
func (h *hunt) allowed(worlds []*world, inTurn bool) []*world {
	var borrowers, others []*world
	gone := map[string]fsm.Room{}
	for _, v := range worlds {
		team := v.Record.Team
		borrows := exceedsAmount(h.pool.limits[team], h.prey.staying[team].Minus(gone[team]), v.Held)
		switch {
		case !h.takes(v, borrows):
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
func (h *hunt) fitsSoon() bool {
	ending := without{p: h.pass, worlds: slices.Concat(h.prey.ending, h.victims)}
	ending.set(len(ending.worlds))
	defer ending.set(0)
	q := h.q
	q.hosts = h.choiceOf(q.w).all
	return h.teamAllows(ending.worlds, q.w.need()) && h.fits(q)
}

// teamAllows reports whether the world may have some room when some worlds have gone.
func (h *hunt) teamAllows(gone []*world, need fsm.Room) bool {
	w, t := h.q.w, *h.team
	if t.limits == nil {
		return true
	}
	for _, v := range gone {
		if v.Record.Team == w.Record.Team {
			t.held = t.held.With(v.Record, v.Held.Times(-1))
		}
	}
	return t.refuses(w, need, fsm.Room{}, h.endNs) == nil
}

// among chooses victims in the order of a list. possible is false if even all of them would not do.
// Any borrower will do at first, so that the victims can be those of one host. But they must not
// take a team further below its amount than the largest of them does.
func (h *hunt) among(worlds []*world) (victims []*world, l *layout, possible bool) {
	if victims, l = h.least(worlds); l == nil {
		return nil, nil, false
	}
	chosen := slices.DeleteFunc(slices.Clone(victims), func(v *world) bool { return v.Record.End != nil })
	slices.SortStableFunc(chosen, func(a, b *world) int { return compareRooms(a.Held, b.Held) })
	if len(h.allowed(chosen, true)) < len(chosen) {
		victims, l = h.least(h.allowed(worlds, true))
	}
	return victims, l, true
}

// least lets worlds go in their order until the world fits, and then spares each that its layout
// does not need.
func (h *hunt) least(worlds []*world) (victims []*world, l *layout) {
	w := h.q.w
	leaving := without{p: h.pass, worlds: slices.Concat(h.prey.ending, worlds)}
	defer leaving.set(0)
	if !leaving.fewest(func() bool { return h.teamAllows(leaving.worlds[:leaving.gone], w.need()) && h.fits(h.q) }) {
		return nil, nil
	}
	if l = h.fit(h.q, w.wish()); l == nil || len(l.nodes) > fsm.MaxClaimed {
		return nil, nil
	}
	rooms, total, gone := l.byNode(w), l.total(w), leaving.worlds[:leaving.gone]
	if h.team.standingOf(w, total) != h.standing {
		return nil, nil // its slots bring other GPUs than expected
	}
	isInTheWay := func(place fsm.PoolPlace) bool {
		n := h.nodeOf(place.Host)
		need, ok := rooms[n]
		return ok && !h.q.room(n).Covers(need)
	}
	var spared []*world
	for _, v := range slices.Backward(gone) {
		if h.leave(v, -1); slices.ContainsFunc(v.Places, isInTheWay) {
			h.leave(v, +1)
			victims = append(victims, v)
		} else {
			spared = append(spared, v)
		}
	}
	for _, v := range slices.Backward(spared) {
		if h.leave(v, +1); v.Record.Team == w.Record.Team && !h.teamAllows(victims, total) {
			victims = append(victims, v)
		}
	}
	if !h.teamAllows(victims, total) || !slices.ContainsFunc(victims, func(v *world) bool { return v.Record.End == nil }) {
		return nil, nil
	}
	return victims, l
}
