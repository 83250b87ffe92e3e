package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A world restarts on the hosts that it has, without the scheduler. But its trouble may lie in one
// of them although the host cannot tell. So after two failures there, or if the program is missing
// there, the world gives that host up if another one has room. In the second case it also waits for
// a busy one.

const (
	// FailuresToMove is the number of a world's failures on a host after which it prefers another.
	FailuresToMove = 2
	// maxLacking is the number of other hosts on which a missing program is tried.
	maxLacking = 2
	// maxLookedAt bounds the search for another host.
	maxLookedAt = 1000
)

// FailuresOn returns how many of a world's earlier causes are failures of its program on a host.
func FailuresOn(w *musterv1.WorldRecord, host string) (n int) {
	for _, c := range w.EarlierCauses {
		if c.Fault == musterv1.Cause_FAULT_UNSPECIFIED && c.Machine == host && c.Exit != nil {
			n++
		}
	}
	return n
}

// isMissing reports whether a cause is a program or directory that is tried on another host.
func isMissing(c *musterv1.Cause) bool {
	return c.GetFault() == musterv1.Cause_FAULT_HOST && wasNotStarted(c.Exit) && !c.Exit.Lost
}

// Lacking returns the hosts on which the last attempts of a world, one after the other, missed its
// program or directory.
func Lacking(w *musterv1.WorldRecord) (hosts []string) {
	for _, c := range slices.Backward(w.EarlierCauses) {
		if !isMissing(c) {
			break
		}
		hosts = append(hosts, c.Machine)
	}
	slices.Reverse(hosts)
	return hosts
}

// triesElsewhere reports whether a rank that could not be started gets another host. Without a
// restart policy no program may run twice, so none must have started.
func (s *State) triesElsewhere(w *world, rank uint32, exit *musterv1.Exit) bool {
	p, placed := w.places.Get(placeOf(w.rec, rank))
	if !s.follows(failuresTryOtherHosts) || !placed || !wasNotStarted(exit) || !stopsOnFailure(w.rec.Spec) || len(Lacking(w.rec)) >= maxLacking {
		return false
	}
	noneHasRun := PlacesOf(w.rec) == 1 && w.alive.all+w.completed == 0 && !w.rec.Condition.WasLive
	mayStartAgain := s.isRestarted(w.rec) || noneHasRun
	return mayStartAgain &&
		(w.canDoWithout(s.hostAt(p.Host)) || s.hasOtherHost(w, p, maxEarlierCauses+1) || s.mayAwaitOtherHost(w, p))
}

// mayAwaitOtherHost reports whether the open hosts of the pool, once they are idle, could run w
// without the host of one of its places.
func (s *State) mayAwaitOtherHost(w *world, p *musterv1.PlaceRecord) bool {
	present, asks := s.hostAt(p.Host), DemandOf(w.rec)
	isOverLimit := Holding{}.Exceeds(s.limitsOf(w.rec.Team), w.rec, w.held) != Limit{}
	if !s.follows(missingPathsAwaitHosts) || present.isReserved() || isOverLimit {
		return false
	}
	value, _ := asks.suits(present)
	from, to := RanksOf(w.rec, p.Place)
	size, need, mayShare := int(to-from), int(PlacesOf(w.rec)), MayShareHosts(w.rec)
	if w.rec.ProcsPerHostChosen && need == 1 && w.completed == 0 && asks.Same == "" { // its ranks may be divided anew
		size, need, mayShare = 1, size, true
	}
	placesOn := func(h *host) int {
		if v, suits := asks.suits(h); !suits || h.isReserved() || v != value && w.places.Len() > 1 {
			return 0
		}
		n := asks.ranksIn(h, h.size) / size
		if !mayShare {
			return min(n, 1)
		}
		return n
	}
	places := 0
	for h, hosts := range s.pool.samples {
		places += hosts * placesOn(h)
	}
	unfit := append(s.hostsWithoutUser(w), s.hostsWithoutPath(w)...)
	if !slices.Contains(unfit, present) {
		unfit = append(unfit, present)
	}
	for _, h := range unfit {
		places -= placesOn(h)
	}
	return places >= need
}

// hostsWithoutPath returns the hosts of Lacking that w could otherwise have.
func (s *State) hostsWithoutPath(w *world) (hosts []*host) {
	if !s.follows(missingPathsAwaitHosts) {
		return nil
	}
	for _, name := range Lacking(w.rec) {
		h := s.pool.byName[name]
		if h != nil && h.serves(w.rec.Team) && h.admits(w.rec) && !LacksUser(w.rec, h.rec.Number) && !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// hasOtherHost reports whether a host of the pool could take a place instead now, and has seen
// fewer than so many failures of w.
func (s *State) hasOtherHost(w *world, p *musterv1.PlaceRecord, failures int) (found bool) {
	present, asks, lacking := s.hostAt(p.Host), DemandOf(w.rec), Lacking(w.rec)
	room := roomOfPlace(w.rec, p)
	if present.isReserved() || s.holdingOf(w.rec.Team).With(w.rec, room.Times(-1)).Exceeds(s.limitsOf(w.rec.Team), w.rec, room) != (Limit{}) {
		return false // after a limit was lowered, its team could not have the room again
	}
	from, to := RanksOf(w.rec, p.Place)
	value, _ := asks.suits(present)
	visited := 0
	s.pool.open.Ascend(&host{free: Room{Slots: int64(to - from)}}, func(h *host) bool {
		v, suits := asks.suits(h)
		found = suits && (v == value || w.places.Len() == 1) && asks.ranksIn(h, h.free) >= int(to-from) &&
			!s.hasPlaceOf(h, w) && !slices.Contains(lacking, h.name) && FailuresOn(w.rec, h.name) < failures && !LacksUser(w.rec, h.rec.Number)
		visited++
		return !found && visited < maxLookedAt
	})
	return found
}

// leaveFailingHost gives up the host on which the last attempt of w has failed, if it should try
// another one. After mere failures it claims the room there, so that it does not lose it to other
// worlds if the scheduler finds none.
func (s *State) leaveFailingHost(w *world, cause *musterv1.Cause) {
	h, failures := s.pool.byName[cause.GetMachine()], FailuresOn(w.rec, cause.GetMachine())
	failsOften := cause.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && failures >= FailuresToMove
	if !s.follows(failuresTryOtherHosts) || h == nil || !isMissing(cause) && (!failsOften || w.places.Len() < int(PlacesOf(w.rec))) {
		return
	}
	claim, othersRun := &musterv1.Place{}, w.alive.all > 0 || s.mayRunAny(w, 0, Size(w.rec.Spec))
	for _, p := range h.places {
		if p.World != w.rec.World || p.Place == 0 && othersRun { // they would have to meet rank 0 again
			continue
		}
		from, to := RanksOf(w.rec, p.Place)
		if s.mayRunAny(w, from, to) || !s.wantsHost(w, p.Place) || failsOften && !s.hasOtherHost(w, p, failures) {
			continue
		}
		if len(claim.Hosts) < MaxClaimed {
			claim.FirstRanks, claim.Hosts = append(claim.FirstRanks, from), append(claim.Hosts, p.Host)
			s.vacate(w, p)
		}
	}
	if failsOften && len(claim.Hosts) > 0 {
		s.keepRoom(w, claim)
	}
}
