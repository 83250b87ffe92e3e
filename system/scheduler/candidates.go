package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// A world that is within the quota of its team may preempt borrowers. Any world may preempt those
// of a lower priority, but one that would borrow only other borrowers and its own team. So no chain
// of preemptions leads back to its first world. The world within its quota may also preempt those
// that block its GPUs without using any, and a lender its loans, which have overtaken it.

// candidates are the running worlds that a preemption can count on.
type candidates struct {
	ending []*world // their room comes free anyway
	// Those that may be preempted: the lowest priority first, then the least work lost.
	borrowers, others []*world
	young             []*world // those that min-run still protects
	// staying is what the teams hold without their worlds that end or are victims already.
	staying   map[string]fsm.Room
	goneNs    int64                          // when any victims would have ended
	soonestNs int64                          // when the quickest of them would
	soonFree  map[sizedChoice][]feasibleHost // hosts that may have room by then
	eligible  map[preemptor]*eligible
	// vainAt is 1 more than the number of reservations when a search last failed; 0 if none has.
	vainAt int
}

func (p *pass) findCandidates() *candidates {
	found := &candidates{soonestNs: never, staying: map[string]fsm.Room{}, eligible: map[preemptor]*eligible{}}
	found.soonFree = map[sizedChoice][]feasibleHost{}
	for name, held := range p.pool.held {
		found.staying[name] = held.All
	}
	type ranked struct {
		*world
		priority int32
		unsaved  int // 1 if it would be stopped without a save
		lost     float64
	}
	var order []ranked
	for _, v := range p.pool.running {
		switch rec := v.Record; {
		case p.isEnding(v) || v.endNs == never && rec.Preemption != nil:
			if fsm.OnlyReserved(rec.Spec) {
				continue
			}
			if found.staying[rec.Team] = found.staying[rec.Team].Minus(v.Held); rec.Preemption == nil {
				found.ending, found.goneNs = append(found.ending, v), max(found.goneNs, p.goneNs(v))
			}
		case !v.isPreemptible || v.hasClaim:
		case p.nowNs-v.placedNs < p.settings.GetMinRunNs():
			found.young, found.soonestNs = append(found.young, v), min(found.soonestNs, p.goneNs(v))
		default:
			r := ranked{world: v, priority: v.priority, lost: p.lostWork(v)}
			if r.lost > 0 && (rec.SavedNs == 0 || p.settings.GetPreemptWaitNs() == 0) {
				r.unsaved = 1
			}
			found.soonestNs = min(found.soonestNs, p.goneNs(v))
			order, found.goneNs = append(order, r), max(found.goneNs, p.goneNs(v))
		}
	}
	slices.SortFunc(order, func(a, b ranked) int {
		switch {
		case a.priority != b.priority || a.unsaved != b.unsaved:
			return cmp.Or(cmp.Compare(a.priority, b.priority), a.unsaved-b.unsaved)
		case a.lost != b.lost:
			return cmp.Compare(a.lost, b.lost)
		}
		return cmp.Compare(b.generation, a.generation)
	})
	slices.SortStableFunc(found.young, func(a, b *world) int { return cmp.Compare(a.placedNs, b.placedNs) })
	for _, v := range order {
		if team := v.team; exceedsQuota(p.pool.limits[team], found.staying[team], v.Held) {
			found.borrowers = append(found.borrowers, v.world)
		} else {
			found.others = append(found.others, v.world)
		}
	}
	return found
}

// lostWork returns the size of a world times the time since its last save, or since its start.
func (p *pass) lostWork(v *world) float64 {
	if v.Record.RunningSinceNs == 0 {
		return 0
	}
	return float64(max(v.Held.GPUs, v.Held.Slots)) * float64(p.nowNs-max(v.Record.RunningSinceNs, v.Record.SavedNs))
}

// preemptor is all that decides whom a world may preempt.
type preemptor struct {
	priority  int32
	standing  standing
	team      string // only if it would borrow
	needsGPUs bool
	atOnce    bool   // it does not wait for min-run
	lender    *world // the world itself, if it has loans
}

// takes reports whether a preemptor may preempt a world, which borrows or not.
func (p *pass) takes(by preemptor, v *world, borrows bool) bool {
	if v.isLoanOf(by.lender) {
		return true
	}
	if by.standing == isWithin && by.needsGPUs && v.Held.GPUs == 0 && v.priority <= by.priority {
		if limits := p.pool.limits[v.team]; limits == nil || limits.Slots == nil { // no quota covers it
			return true
		}
	}
	if borrows {
		return v.priority < by.priority || by.standing == isWithin
	}
	return v.priority < by.priority && (by.standing != wouldBorrow || v.team == by.team)
}

// eligible is the worlds that a preemptor may preempt. Most worlds of a long queue would not fit
// even without all of those, and it shows that with few steps.
type eligible struct {
	worlds []*world
	young  []*world                   // it may preempt these after their min-run, in this order
	held   map[string]fsm.Room        // by those, for each team
	freed  []fsm.Room                 // by those and the leaving ones, for each node
	hosts  map[*choice][]feasibleHost // those that would have a slot
	spared []fsm.Room                 // the part of freed on which no reservation counted at vainAt
	vainAt int
}

func (p *pass) eligibleFor(by preemptor) *eligible {
	e := p.candidates.eligible[by]
	if e != nil {
		return e
	}
	e = &eligible{held: map[string]fsm.Room{}, hosts: map[*choice][]feasibleHost{}}
	p.candidates.eligible[by] = e
	for i, worlds := range [][]*world{p.candidates.borrowers, p.candidates.others} {
		for _, v := range worlds {
			if p.takes(by, v, i == 0) {
				e.worlds = append(e.worlds, v)
			} else if v.priority >= by.priority && by.standing != isWithin && by.lender == nil {
				break // no later one has a lower priority
			}
		}
	}
	e.young = slices.DeleteFunc(slices.Clone(p.candidates.young), func(v *world) bool {
		return by.atOnce || !p.takes(by, v, exceedsQuota(p.pool.limits[v.team], p.candidates.staying[v.team], v.Held))
	})
	if len(e.worlds)+len(e.young) == 0 && !by.atOnce {
		return e
	}
	e.freed = make([]fsm.Room, len(p.nodes))
	leaving := slices.Concat(e.worlds, e.young, p.candidates.ending)
	if !by.atOnce {
		leaving = append(leaving, p.victims...)
	}
	for _, v := range leaving {
		e.held[v.team] = e.held[v.team].Plus(v.Held)
		p.addRoom(e.freed, v, +1)
	}
	return e
}

func (e *eligible) view(n *node) fsm.Room { return n.free.Plus(e.freed[n.index]).Min(n.size) }

// mayFit is false if a search for victims would fail. Once one has, most others of the queue would
// too, because of min-run or reservations, and this shows it with few steps.
func (s *victimSearch) mayFit(atOnce bool) bool {
	w, by := s.q.w, s.preemptor
	if by.atOnce = atOnce; s.candidates.vainAt == 0 || len(w.Places) > 0 {
		return true
	}
	e := s.eligibleFor(by)
	if e.vainAt != s.candidates.vainAt {
		e.vainAt, e.spared = s.candidates.vainAt, append(e.spared[:0], make([]fsm.Room, len(s.nodes))...)
		for _, v := range slices.Concat(e.worlds, e.young, s.candidates.ending) {
			for _, place := range v.Places {
				if n := s.nodeOf(place.Host); n != nil && !n.kept.countsOn(v) {
					e.spared[n.index] = e.spared[n.index].Plus(place.Room)
				}
			}
		}
	}
	open := s.openTo(w, idleView, s.endNs)
	most := func(n *node) fsm.Room { return open(n).Plus(e.spared[n.index]).Min(e.view(n)) }
	return s.fits(search{w: w, hosts: e.hostsOf(s.choiceOf(w)), room: most, restraints: unrestrained})
}

// hostsOf returns the hosts of a choice that would have room.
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
