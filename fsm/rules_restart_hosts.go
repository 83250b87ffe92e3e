package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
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

// A host may refuse to start a rank that another host can run. After a failed check it is cordoned,
// until an operator opens it. A host that is unwell, for example because its disk is full, sets
// itself aside with its hello, and returns in the same way. In both cases the place of the rank
// moves to another host if that is safe.

// maxMoves is how often a world with one place moves away from hosts that are unwell, before it
// fails. Then the reason is more likely something in the world that the hosts do not recognize.
const maxMoves = 10

// noteUnwell stores whether a host says in its hello that it cannot start programs.
func (s *State) noteUnwell(hm *musterv1.HelloMember) {
	h, why := s.hostAt(hm.Proc.GetRank()), clip(hm.Unwell)
	if !s.follows(unwellHostsAreSetAside) || h == nil || h.rec.Unwell == why {
		return
	}
	was := h.rec.Unwell
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Unwell = why })
	s.offer(h)
	switch {
	case why == "":
		s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "can start programs again")
	case was == "":
		s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is set aside: "+why)
	}
}

// isUnwell reports whether an exit says that its host could not start the program.
func (s *State) isUnwell(exit *musterv1.Exit) bool {
	return exit.GetUnwell() && s.follows(unwellHostsAreSetAside)
}

// hostRefused applies that a host did not start a rank of w. The place goes to another host if no
// other rank there has started. It stays until the host has refused all ranks there, since it may
// be starting them. hostRefused returns false if the rank has failed.
func (s *State) hostRefused(w *world, slot Slot, rec *record, exit *musterv1.Exit) (released bool) {
	p, ok := w.places.Get(placeOf(w.rec, rec.rank))
	if !ok {
		return false
	}
	switch h := s.hostAt(p.Host); {
	case lacksUser(w, exit): // other worlds can run there
	case s.isUnwell(exit):
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Refusals = min(wrec.Refusals, w.mostRefusals()) + 1 })
		if !w.mayMove() || w.rec.Spec.GetRestart() == nil && (h.isReserved() || s.mayHaveStarted(w, p)) {
			return false
		}
	case h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED:
		s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED, exit.GetFailure(), "")
	}
	from, to := RanksOf(w.rec, p.Place)
	ordered := 0
	for rank := from; rank < to; rank++ {
		_, other := s.lookup(id.Worker(w.rec.World, rank))
		if other.assigned() > musterv1.Assignment_STATE_ACCEPTED {
			return false
		}
		if other.isHosted() && other.order != 0 {
			ordered++
		}
	}
	if ordered == 1 && (s.isUnwell(exit) || lacksUser(w, exit)) {
		s.emitMember(w, musterv1.Event_KIND_RESTARTED, rec, "because "+rec.machine()+" could not start it: "+exit.Failure)
	}
	s.unassign(w, slot, rec)
	if ordered == 1 { // only this one
		s.vacate(w, p)
		s.wait(w)
	}
	return true
}

// mostRefusals returns how many ranks of w hosts may refuse: maxMoves times those of one place, and
// those of each further place once.
func (w *world) mostRefusals() uint32 {
	n, _ := wanted(w.rec.Spec)
	return n + (maxMoves-1)*min(n, w.rec.Spec.GetProcsPerHost())
}

// mayMove reports whether w may try other hosts after one was unwell. The world of `muster run` has
// no others.
func (w *world) mayMove() bool {
	return !w.rec.Spec.GetReservedOnly() && w.rec.Refusals <= w.mostRefusals()
}

// mayHaveStarted reports whether a rank of w has started. If place 0 moves, all ranks that are
// ordered start again, so then those of other places count, too.
func (s *State) mayHaveStarted(w *world, moving *musterv1.PlaceRecord) bool {
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		elsewhere := moving.Place == 0 && placeOf(w.rec, rank) != 0
		if rec.assigned() > musterv1.Assignment_STATE_ACCEPTED || elsewhere && rec.isHosted() && rec.order != 0 {
			return true
		}
	}
	return false
}

// missesPeers reports whether a program has failed while ranks that it needs wait for another host,
// because theirs could not start them. The bound on refusals also bounds these failures.
func (s *State) missesPeers(w *world, exit *musterv1.Exit) bool {
	waits := w.rec.Refusals > 0 && len(w.vacant) > 0 && w.rec.Stop == 0
	return waits && exit != nil && !exit.Lost && !wasNotStarted(exit) && !s.areIndependent(w.rec)
}

// mustLeave reports whether the ranks of w on a host must move in its episode. h may be nil.
func (w *world) mustLeave(h *host) bool {
	c := w.rec.FirstCause
	return h.isDraining() || w.movesFrom(h) || h != nil && (c.GetExit().GetUnwell() || isMissing(c)) && c.Machine == h.name
}

// orderRefused orders a host again to start what it has refused of a place, now that it has started
// another rank there, or that one has ended.
func (s *State) orderRefused(w *world, rank uint32) {
	p, ok := w.places.Get(placeOf(w.rec, rank))
	if !ok {
		return
	}
	if s.hostAt(p.Host).rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && w.rec.Refusals == 0 && !LacksUser(w.rec, p.Host) {
		return // it has refused nothing
	}
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order == 0 {
			s.scheduleSpawns(w)
			return
		}
	}
}

// Only a host knows its Unix users, and a directory service may not list them. So a world learns
// from refusals which hosts lack its user, and avoids those until it is Live. An elastic one
// goes on avoiding them, since it would grow onto them again and again.

const (
	featureUnixUsers    = "unix-users"   // it knows SpawnOrder.UnixUser
	featureUnprivileged = "unprivileged" // it runs no program as root

	// maxHostsWithoutUser is the number of refusals at which a world gives up.
	maxHostsWithoutUser = 256
)

// withUserFeature adds to the needs of a world what its owner implies.
func withUserFeature(needs []string, rec *musterv1.WorldRecord) []string {
	switch {
	case rec.UnixUser != "":
		return append(slices.Clip(needs), featureUnixUsers)
	case rec.Unprivileged:
		return append(slices.Clip(needs), featureUnprivileged)
	}
	return needs
}

// fitsUser checks the parts of a world's record that concern its Unix user.
func (s *State) fitsUser(w *musterv1.WorldRecord) bool {
	return (w.UnixUser == "" || IsUnixUser(w.UnixUser)) && len(w.HostsWithoutUser) <= maxHostsWithoutUser && s.areDrawn(w.OwnerSerial)
}

// LacksUser reports whether the host with a number has refused the Unix user of a world.
func LacksUser(w *musterv1.WorldRecord, host uint32) bool {
	return slices.Contains(w.HostsWithoutUser, host)
}

// lacksUser reports whether an exit is such a refusal.
func lacksUser(w *world, exit *musterv1.Exit) bool { return exit.GetNoUser() && w.rec.UnixUser != "" }

// hostLacksUser applies that a host did not start a rank for want of the Unix user. The place goes
// to another host, and the world fails if the others are too few. It returns false if only the rank
// has failed.
func (s *State) hostLacksUser(w *world, slot Slot, rec *record, exit *musterv1.Exit) (handled bool) {
	h := s.hostOf(w, rec.rank)
	if h == nil {
		return false
	}
	if !LacksUser(w.rec, h.rec.Number) && len(w.rec.HostsWithoutUser) < maxHostsWithoutUser {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.HostsWithoutUser = append(wrec.HostsWithoutUser, h.rec.Number) })
	}
	if len(w.rec.HostsWithoutUser) < maxHostsWithoutUser && s.fitsOtherHosts(w) {
		return s.hostRefused(w, slot, rec, exit)
	}
	reason := clip(fmt.Sprintf("too few hosts can run programs as the Unix user %s: on %s, %s", w.rec.UnixUser, h.name, clip(exit.Failure)))
	if n := len(w.rec.HostsWithoutUser); n > 1 {
		reason = clip(fmt.Sprintf("%s; %s refused it, too", reason, plural(uint32(n-1), "other host")))
	}
	s.unassign(w, slot, rec)
	s.blame(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, reason))
	s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: reason}), false, 0, reason)
	return true
}

// fitsOtherHosts reports whether the hosts that may have the Unix user could run w if they were
// idle. Those that are closed count, since they may return.
func (s *State) fitsOtherHosts(w *world) bool {
	asks, ranks := DemandOf(w.rec), 0
	for _, h := range unsorted(nil, s.pool.hosts) {
		if _, suits := asks.suits(h); suits && h.admits(w.rec) && h.closed != isLostHost && !LacksUser(w.rec, h.rec.Number) {
			ranks += asks.ranksIn(h, h.offered())
		}
	}
	return ranks >= int(minSize(w.rec.Spec))
}

// hostsWithoutUser returns the hosts that w could have if they had its Unix user.
func (s *State) hostsWithoutUser(w *world) (hosts []*host) {
	for _, number := range w.rec.HostsWithoutUser {
		if h := s.hostAt(number); h != nil && h.serves(w.rec.Team) && h.admits(w.rec) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}
