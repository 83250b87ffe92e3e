package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The leader's scheduler decides which waiting world gets which hosts, and these rules check and
// apply what it has decided. They keep the pool safe and have no preferences. So the scheduler can
// change its policy without a new version of the rules.

// maxFormerHosts bounds WorldRecord.former_hosts.
const maxFormerHosts = 2048

// waitingWorld returns the world that a command of the scheduler means, if it still waits.
func (s *State) waitingWorld(generation uint64, attempt uint32) (*world, error) {
	switch w := s.byGeneration[generation]; {
	case !s.follows(LeaderSchedules):
		return nil, errors.New("rules of version 1 place worlds by themselves")
	case w == nil || w.rec.Attempt != attempt || len(w.vacant) == 0 || s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return nil, fmt.Errorf("attempt %d of generation %d does not wait for hosts", attempt, generation)
	default:
		return w, nil
	}
}

func refusePlan(err error) *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_CONTRADICTS, "the plan does not fit the state: %v", err)
}

// applyPlace gives a waiting world its hosts.
func (s *State) applyPlace(p *musterv1.Place) *musterv1.Outcome {
	return s.placeTogether([]*musterv1.Place{p})
}

// place applies a Place that checkPlace has accepted.
func (s *State) place(w *world, p *musterv1.Place, hosts []*host) {
	s.noteLenders(w, p)
	if p.Anew {
		for _, old := range w.places.Values() {
			s.vacate(w, old)
		}
		s.resize(w, s.sizeWith(w, p))
		greatest, regular := divide(p.FirstRanks, Size(w.rec.Spec))
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.FirstRanks, rec.FormerHosts = nil, nil
			if rec.ProcsPerHostChosen {
				rec.Spec.ProcsPerHost = greatest
			}
			if !regular {
				rec.FirstRanks = p.FirstRanks
			}
		})
		s.wait(w)
	}
	s.fill(w, hosts)
}

// checkPlace returns the hosts of a Place if w may have them, and counts their room in b.
func (s *State) checkPlace(w *world, p *musterv1.Place, b *balance) ([]*host, error) {
	sizes, err := s.checkLayout(w, p)
	if err != nil {
		return nil, err
	}
	return s.checkHostsOf(w, p, sizes, b)
}

// checkHostsOf is checkPlace for places of some sizes, whichever ranks they have.
func (s *State) checkHostsOf(w *world, p *musterv1.Place, sizes []int, b *balance) ([]*host, error) {
	places := map[uint32]int{} // of w, by host
	value, isBound := "", false
	if !p.Anew {
		value, isBound = s.presentValue(w)
		for _, kept := range w.places.Values() {
			places[kept.Host]++
		}
	}
	more := b.more
	asks, total, hosts := DemandOf(w.rec), Room{}, make([]*host, len(p.Hosts))
	for i, number := range p.Hosts {
		h := s.hostAt(number)
		if h == nil || s.hostRecord(h).incarnation > p.Number || h.closed != noObstacle {
			return nil, fmt.Errorf("host %d has changed, or takes no work", number)
		}
		v, suits := asks.suits(h)
		if !suits || !h.admits(w.rec) || isBound && v != value {
			return nil, fmt.Errorf("host %s does not suit world %s", h.name, w.rec.World)
		}
		if places[number]++; places[number] > 1 && (h.isReserved() || !MayShareHosts(w.rec)) {
			return nil, fmt.Errorf("host %s would have two places of world %s", h.name, w.rec.World)
		}
		need := asks.EachOn(h.rec.Spec).Times(sizes[i])
		if !h.unused().Plus(more[number]).Covers(need) {
			return nil, fmt.Errorf("host %s has no room for %s", h.name, plural(uint32(sizes[i]), "rank"))
		}
		value, isBound = v, true
		more[number], total, hosts[i] = more[number].Minus(need), total.Plus(need), h
	}
	if b.held.Exceeds(s.limitsOf(w.rec.Team), w.rec, total) != (Limit{}) {
		return nil, fmt.Errorf("world %s would exceed a limit of team %s", w.rec.World, w.rec.Team)
	}
	b.held = b.held.With(w.rec, total)
	return hosts, nil
}

// MayShareHosts reports whether a host of the pool may have several places of a world.
func MayShareHosts(w *musterv1.WorldRecord) bool {
	return !w.ProcsPerHostChosen && !w.Spec.GetDistinctHosts()
}

// checkLayout returns the sizes of the places in p, if they are those that w wants. A world without
// a program takes its hosts as they come.
func (s *State) checkLayout(w *world, p *musterv1.Place) (sizes []int, _ error) {
	wrong := fmt.Errorf("world %s wants other places", w.rec.World)
	n, count := s.sizeWith(w, p), len(p.FirstRanks)
	if count == 0 || count != len(p.Hosts) {
		return nil, wrong
	}
	if p.Anew {
		greatest, regular := divide(p.FirstRanks, n)
		asGiven := regular && greatest == min(n, w.rec.Spec.GetProcsPerHost())
		mayChoose := w.rec.ProcsPerHostChosen && (regular || count <= MaxUnequalPlaces)
		if greatest == 0 || !asGiven && !mayChoose || !s.mayStartAnew(w) {
			return nil, wrong
		}
		for i, from := range p.FirstRanks {
			sizes = append(sizes, int(endOf(p.FirstRanks, i, n)-from))
		}
		return sizes, nil
	}
	if count > len(w.vacant) || count < len(w.vacant) && w.rec.Spec.GetExec() != nil {
		return nil, wrong
	}
	for i, first := range p.FirstRanks {
		from, to := RanksOf(w.rec, w.vacant[i])
		if first != from {
			return nil, wrong
		}
		sizes = append(sizes, int(to-from))
	}
	return sizes, nil
}

// freedBy returns the room that hosts get back from some worlds, by number. A host that has joined
// again may lack some of their devices.
func (s *State) freedBy(worlds []*world) map[uint32]Room {
	freed := map[uint32]Room{}
	for _, w := range worlds {
		for _, p := range w.places.Values() {
			freed[p.Host] = freed[p.Host].Plus(s.roomFreedBy(w, p))
		}
	}
	return freed
}

// mayRun reports whether a host runs the program of a rank, or has an order to start it.
func (r *record) mayRun() bool {
	return r.isRunning() || r.assigned() == musterv1.Assignment_STATE_ASSIGNED && r.order != 0
}

// mayRunAny reports whether a host may run one of the ranks [from, to) of w.
func (s *State) mayRunAny(w *world, from, to uint32) bool {
	for rank, slot := range w.members.from(from) {
		if rank >= to {
			break
		}
		if s.recs.at(slot).mayRun() {
			return true
		}
	}
	return false
}

// runsNothing reports whether w has a program that no host runs, so that it can give up its hosts.
// If rank 0 has ended, ranks that need each other still need its host as the one to meet at.
func (s *State) runsNothing(w *world) bool {
	needsMaster := s.hostOf(w, 0) != nil && !s.wantsHost(w, 0) && !s.areIndependent(w.rec)
	return w.rec.Spec.GetExec() != nil && !needsMaster && !s.mayRunAny(w, 0, Size(w.rec.Spec))
}

// mayStartAnew reports whether all ranks of w wait for their start, so that none depends on its
// place.
func (s *State) mayStartAnew(w *world) bool {
	for _, slot := range w.members.from(0) {
		if rec := s.recs.at(slot); rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order != 0 {
			return false
		}
	}
	return w.rec.Spec.GetExec() != nil
}

// applyPostpone lets a world wait, without its hosts if the scheduler wants those for others.
func (s *State) applyPostpone(p *musterv1.Postpone) *musterv1.Outcome {
	w, err := s.waitingWorld(p.GetGeneration(), p.GetAttempt())
	switch {
	case err != nil:
		return refusePlan(err)
	case len(p.Together) > 0 && s.follows(jobsGiveWay):
		return s.giveWayWithJob(w, p)
	case p.Hosts == musterv1.Postpone_HOSTS_UNSPECIFIED || w.places.Len() == 0:
	case p.Hosts == musterv1.Postpone_HOSTS_RELEASE && s.runsNothing(w):
		s.release(w)
		s.wait(w)
	case p.Hosts == musterv1.Postpone_HOSTS_GIVE_WAY && w.rec.Spec.GetRestart() != nil:
		s.yield(w, musterv1.RestartPolicy_RANKS_ALL, "it gives up its hosts, since it lacks some and makes no progress")
		return &musterv1.Outcome{}
	default:
		return refusePlan(fmt.Errorf("world %s cannot give up its hosts", w.rec.World))
	}
	s.beginPending(w)
	return &musterv1.Outcome{}
}

// release takes all hosts from a world that runs nothing, and notes which they were.
func (s *State) release(w *world) {
	var former []uint32
	for _, p := range w.places.Values() {
		former = append(former, p.Host)
		s.vacate(w, p)
	}
	slices.Sort(former)
	former = slices.Compact(former)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FormerHosts = former[:min(len(former), maxFormerHosts)] })
}

// A gang is the waiting worlds of a team that have the same WorldRecord.gang. One command gives
// hosts or claims to all of them, so no part of a gang ever holds room while the rest waits. Each
// member has its own claim, and all victims are those of the first member. To the rules here, a
// world without a gang is a gang of one.

// gangOf returns w, which waits, and the other worlds of its gang, by generation.
func (s *State) gangOf(w *world) []*world {
	gang := []*world{w}
	if w.rec.Gang == 0 {
		return gang
	}
	s.pool.waiting.Scan(func(other *world) bool {
		if other != w && other.rec.Gang == w.rec.Gang && other.rec.Team == w.rec.Team {
			gang = append(gang, other)
		}
		return true
	})
	slices.SortFunc(gang, func(a, b *world) int { return cmp.Compare(a.rec.Generation, b.rec.Generation) })
	return gang
}

// balance is how the pool differs from the present one once some worlds have gone, and the places
// that were checked so far have been given.
type balance struct {
	more map[uint32]Room // than each host has free now, by number; may be negative
	held Holding         // by the team
}

// checkTogether returns the worlds of some places and the hosts of each, if those worlds are a
// whole gang and fit once some victims have gone.
func (s *State) checkTogether(places []*musterv1.Place, victims []*world) (worlds []*world, hosts [][]*host, _ error) {
	if len(places) == 0 {
		return nil, nil, errors.New("it names no world")
	}
	leaving := slices.Clip(victims)
	for _, p := range places {
		w, err := s.waitingWorld(p.GetGeneration(), p.GetAttempt())
		if err != nil {
			return nil, nil, err
		}
		if AwaitsRegrouping(w.rec) {
			return nil, nil, fmt.Errorf("world %s gives way with its job", w.rec.World)
		}
		if Rests(w.rec) {
			return nil, nil, fmt.Errorf("world %s would run nothing", w.rec.World)
		}
		if worlds = append(worlds, w); p.Anew {
			leaving = append(leaving, w)
		}
	}
	first := worlds[0].rec
	if gang := s.gangOf(worlds[0]); !slices.Equal(gang, worlds) {
		return nil, nil, fmt.Errorf("it must name exactly the gang of world %s, which has %s", first.World, plural(uint32(len(gang)), "world"))
	}
	b := balance{more: s.freedBy(leaving), held: s.holdingOf(first.Team)}
	for _, v := range leaving {
		if v.rec.Team == first.Team {
			b.held = b.held.With(v.rec, v.held.Times(-1))
		}
	}
	for i, w := range worlds {
		own, err := s.checkPlace(w, places[i], &b)
		if err != nil {
			return nil, nil, err
		}
		hosts = append(hosts, own)
	}
	return worlds, hosts, nil
}

// placeTogether gives hosts to all worlds of a gang, or to none.
func (s *State) placeTogether(places []*musterv1.Place) *musterv1.Outcome {
	worlds, hosts, err := s.checkTogether(places, nil)
	if err != nil {
		return refusePlan(err)
	}
	for i, w := range worlds {
		if w.rec.Gang != 0 {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
		}
		s.place(w, places[i], hosts[i])
	}
	return &musterv1.Outcome{}
}

// claimTogether gives claims to all worlds of a gang, or to none.
func (s *State) claimTogether(places []*musterv1.Place, victims []*world) error {
	worlds, _, err := s.checkTogether(places, victims)
	for i, w := range worlds {
		s.keepRoom(w, places[i])
		s.beginPending(w)
	}
	return err
}

// dropClaims ends the claims of w and of the other worlds of its gang.
func (s *State) dropClaims(w *world) {
	for _, member := range s.gangOf(w) {
		s.dropClaim(member)
	}
}

// leaveGang takes a world that no longer waits out of its gang, if it has one. The others lose
// their claims, since they may need fewer victims now.
func (s *State) leaveGang(w *world) {
	if w.rec.Gang == 0 {
		return
	}
	if w.rec.Claim != nil {
		s.dropClaims(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
}
