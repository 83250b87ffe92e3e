package scheduler

import (
	"slices"

	"muster/fsm"
)

// A world that could preempt others may have to wait a little: for their min-run, or for time
// limits that make a preemption vain. It then gets a prospect: a short reservation, even on hosts
// that earlier worlds could use. Otherwise new borrowers would take the room, and renew min-run.

// maxProspects bounds the prospects of a pass. Only the first few may wait for min-run, since each
// of those takes a search for victims.
const maxProspects, maxMinRunProspects = 512, 32

// endingBy returns those of some worlds that end by a time. They are in the order of their ends.
func endingBy(worlds []*world, byNs int64) []*world {
	if i := slices.IndexFunc(worlds, func(v *world) bool { return v.endNs > byNs }); i >= 0 {
		return worlds[:i]
	}
	return worlds
}

// awaitEnds returns the first room that some worlds leave on some hosts; nil if that is too little.
func (s *victimSearch) awaitEnds(worlds []*world, hosts []feasibleHost) *reservation {
	q := s.q
	q.hosts = hosts
	q.restraints, _ = s.restraintsToReserve(q.w)
	return s.earliest(q, worlds, 0, func(gone []*world) bool { return s.teamAllows(gone, q.w.need()) })
}

// hostsAfter returns the hosts that may have room for the world once some others have gone. In a
// full pool those are few.
func (s *victimSearch) hostsAfter(worlds []*world) (hosts []feasibleHost) {
	c := s.choiceOf(s.q.w)
	hasRoom := s.marks(c.withRoom(s.q.w))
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

// awaitSoonest is awaitEnds for the time in which no victim would have gone. Many worlds of a pass
// try it, so they share its hosts.
func (s *victimSearch) awaitSoonest() *reservation {
	w, found := s.q.w, s.candidates
	worlds, key := endingBy(s.limited(), found.soonestNs), sizedChoice{s.choiceOf(w), fsm.Room{GPUs: min(w.demand.Each.GPUs, 1)}}
	if _, ok := found.soonFree[key]; !ok {
		found.soonFree[key] = s.hostsAfter(worlds)
	}
	return s.awaitEnds(worlds, found.soonFree[key])
}

// awaitMinRun returns the room of some victims, which it may preempt at a time.
func (s *victimSearch) awaitMinRun(victims []*world, l *layout, atNs int64) *reservation {
	leaving := without{p: s.pass, worlds: victims}
	leaving.set(len(victims))
	defer leaving.set(0)
	s.dueNs = min(s.dueNs, atNs)
	return &reservation{atNs: atNs, victims: victims, layout: l, spare: s.spareBeside(s.q.w, l)}
}

// keepProspect keeps the room of a prospect, and returns the reason why w waits.
func (p *pass) keepProspect(w *world, v *verdict, r *reservation, why *reason) *reason {
	p.prospects, v.team.promised = p.prospects+1, v.team.promised.Plus(r.layout.total(w))
	v.cannotPreempt = p.prospects >= maxProspects // the next of its kind needs other room
	p.keepReserved(w, v.team, r, false)
	return p.withReservation(w, why, r)
}
