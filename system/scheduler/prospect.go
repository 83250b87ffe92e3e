package scheduler

import (
	"cmp"
	"slices"

	"muster/fsm"
)

// A prospect is a short reservation for a world that could preempt others, but waits a little
// instead. preempt.go decides that, for one of two reasons:
//
//   - Time limits make room before victims would be gone, so a preemption would be in vain
//     (awaitSoonest, awaitEnds).
//   - min-run still protects a victim (awaitMinRun).
//
// Unlike other reservations, a prospect may be on hosts that earlier worlds could use, and its room
// is not lent. Otherwise new borrowers would take the room, and min-run would protect them in turn.
//
// A world with a prospect does without the claim that a preemption would give it. So within its
// quota it keeps its turn (keepTurnsOfProspects). Otherwise new worlds with less usage could take
// one prospect after the other from it, and it would never preempt. A new leader knows no
// earlier prospects.
//
// Tests: TestPreempt_NotWithinMinRun, TestPreempt_NewBorrowersDoNotRenewMinRun,
// TestPreempt_TwoWorldsDoNotAwaitOneTimeLimit, TestPreempt_AtOnceForManySmallWorlds, and
// TestProspect_* in prospect_test.go.

const (
	// maxProspects bounds the prospects of a pass.
	maxProspects = 512
	// maxMinRunProspects is how many of the first prospects may wait for min-run. Each of those takes
	// a search for victims.
	maxMinRunProspects = 32
)

// awaitSoonest returns a prospect if time limits make room before any candidate could be gone; else
// nil. Many worlds of a pass try this, so they share the list of hosts.
func (s *victimSearch) awaitSoonest() *reservation {
	w, found := s.q.w, s.candidates
	worlds := endingBy(s.withKnownEnds(), found.soonestNs)
	// The hosts depend only on the choice, and on whether the ranks need any GPUs.
	key := sizedChoice{s.choiceOf(w), fsm.Room{GPUs: min(w.demand.Each.GPUs, 1)}}
	if _, ok := found.soonFree[key]; !ok {
		found.soonFree[key] = s.hostsAfter(worlds)
	}
	return s.awaitEnds(worlds, found.soonFree[key])
}

// endingBy returns the worlds that end by a time, of a list that is in the order of their ends.
func endingBy(worlds []*world, byNs int64) []*world {
	if i := slices.IndexFunc(worlds, func(v *world) bool { return v.endNs > byNs }); i >= 0 {
		return worlds[:i]
	}
	return worlds
}

// hostsAfter returns the hosts that may have room for the world once some others have gone. In a
// full pool those are few.
func (s *victimSearch) hostsAfter(worlds []*world) (hosts []feasibleHost) {
	c := s.choiceOf(s.q.w)
	hasRoom := s.markHosts(c.withRoom(s.q.w))
	for _, v := range worlds {
		for _, place := range v.Places {
			if n := s.nodeOf(place.Host); n != nil && place.Room != (fsm.Room{}) {
				hasRoom[n.index] = true
			}
		}
	}
	for _, one := range c.all {
		if hasRoom[one.index] {
			hosts = append(hosts, one)
		}
	}
	return hosts
}

// awaitEnds returns a prospect of the earliest room that the ends of some worlds leave on some
// hosts. It returns nil if they leave too little, there or in the team.
func (s *victimSearch) awaitEnds(worlds []*world, hosts []feasibleHost) *reservation {
	q := s.q
	q.hosts = hosts
	q.restraints, _ = s.restraintsToReserve(q.w)
	r, _ := s.earliestOpenRoom(q, worlds, 0, func(gone []*world) bool { return s.teamAllows(gone, s.leastNeed(q.w)) })
	return r
}

// awaitMinRun returns a prospect of a layout whose victims the world may preempt at a time. It
// makes a plan due at that time.
func (s *victimSearch) awaitMinRun(victims []*world, l *layout, atNs int64) *reservation {
	leaving := viewWithout{p: s.pass, worlds: victims}
	leaving.setGone(len(victims))
	defer leaving.setGone(0)
	s.dueNs = min(s.dueNs, atNs)
	return &reservation{atNs: atNs, victims: victims, layout: l, spare: s.spareBeside(s.q.w, l)}
}

// keepProspect keeps the room of a prospect, and returns the reason why w waits.
func (p *pass) keepProspect(w *world, v *verdict, r *reservation, why *reason) *reason {
	p.prospects++
	p.noteHolder(w, true)
	v.team.promised = v.team.promised.Plus(r.layout.total(w))
	// The next world of this kind needs other room, so it searches again until the bound is reached.
	v.cannotPreempt = p.prospects >= maxProspects
	p.keepReserved(w, v.team, r, false)
	return p.withReservation(w, why, r)
}

// holder is a world for which a pass has reserved room: on hosts, in its team, or for its owner.
type holder struct {
	turn        int // how many worlds became holders before it
	hasProspect bool
}

// noteHolder records that the pass has reserved room for w. A world may reserve several kinds.
func (p *pass) noteHolder(w *world, isProspect bool) {
	h, isKnown := p.holders[w.generation]
	if !isKnown {
		h.turn = len(p.holders)
	}
	h.hasProspect = h.hasProspect || isProspect
	p.holders[w.generation] = h
}

// keepTurnsOfProspects moves the worlds that had a prospect in an earlier pass to the front of the
// first tier, behind the promoted ones. The holders that came before them move too, so that no
// reservation is overtaken. earlier may be nil.
func (p *pass) keepTurnsOfProspects(earlier *pass) {
	if earlier == nil || earlier.prospects == 0 {
		return
	}
	for _, part := range p.unpromotedByTier() {
		if part[0].tier != usesQuota {
			continue
		}
		lastProspect := -1
		for _, waiting := range part {
			if h := earlier.holders[waiting.world.generation]; h.hasProspect {
				lastProspect = max(lastProspect, h.turn)
			}
		}
		p.moveToFront(part, earlier.holders, lastProspect)
	}
}

// moveToFront puts the holders with turns up to lastTurn first, in the order of those turns. The
// other worlds keep their order.
func (p *pass) moveToFront(queue []Waiting, holders map[uint64]holder, lastTurn int) {
	var front, others []Waiting
	for _, waiting := range queue {
		w := waiting.world
		if h, isHolder := holders[w.generation]; !isHolder || h.turn > lastTurn {
			others = append(others, waiting)
			continue
		}
		if w.replaces && len(others) > 0 {
			p.advanced[w.jobOf()] = true
		}
		front = append(front, waiting)
	}
	slices.SortFunc(front, func(a, b Waiting) int {
		return cmp.Compare(holders[a.world.generation].turn, holders[b.world.generation].turn)
	})
	copy(queue, front)
	copy(queue[len(front):], others)
}
