package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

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

// UnwellHost is a host that has set itself aside.
type UnwellHost struct{ Name, Why string }

// UnwellHosts returns the hosts that would get work if they could start programs, by name.
func (s *State) UnwellHosts() (hosts []UnwellHost) {
	if !s.pool.hasClosed(isSetAside) {
		return nil
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.closed == isSetAside {
			hosts = append(hosts, UnwellHost{h.name, h.rec.Unwell})
		}
	}
	slices.SortFunc(hosts, func(a, b UnwellHost) int { return cmp.Compare(a.Name, b.Name) })
	return hosts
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
