package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file checks and applies the plans of the scheduler.
//
// The leader's scheduler decides which waiting world gets which hosts. These rules keep the pool
// safe, and have no preferences. So the scheduler can change its policy without a new version of
// the rules. Other entries may overtake a plan, so each plan is checked, and refused as a whole.
//
// A gang is the waiting worlds of a team that have the same WorldRecord.gang. One command gives
// hosts or claims to all of them, so no part of a gang ever occupies room while the rest waits.
// Each world has its own claim, and all victims are those of the first world. To these rules, a
// world without a gang is a gang of one.
//
// A plan has one Place for each world. checkGangPlan checks it in this order:
//
//  1. Each world still waits in the attempt that the plan names (worldToPlace).
//  2. The worlds are exactly one gang, in the order of their generations.
//  3. For each world, the places are those that it wants (checkLayout).
//  4. Its hosts are unchanged, open and suitable, and have the room. Its team stays within its
//     limits (checkHostsOf).
//
// A Place normally fills the vacant places of its world. A Place that is "anew" takes all hosts
// from a world that has not started, and divides its ranks again. A Postpone gives no hosts: it
// makes a world Pending, and may take the hosts that the world has (applyPostpone).
//
// These scripts in testdata show the rules: place_impossible.txt, place_stale.txt,
// place_unequal.txt, hosts_same.txt, hosts_make_way.txt, hosts_give_way.txt and
// hosts_release_master.txt. rules_pool_gang_test.go shows gangs.

// applyPlace gives a waiting world its hosts.
func (s *State) applyPlace(p *musterv1.Place) *musterv1.Outcome {
	return s.placeGang([]*musterv1.Place{p})
}

// placeGang gives hosts to all worlds of a gang, or to none. The gang ends with that.
func (s *State) placeGang(places []*musterv1.Place) *musterv1.Outcome {
	worlds, hosts, err := s.checkGangPlan(places, nil)
	if err != nil {
		return refusePlan(err)
	}
	var placed []*musterv1.PlaceRecord
	for i, w := range worlds {
		if w.rec.Gang != 0 {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
		}
		placed = append(placed, s.placeWorld(w, places[i], hosts[i])...)
	}
	s.regroupPlan(placed)
	return &musterv1.Outcome{}
}

func refusePlan(err error) *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_CONTRADICTS, "the plan does not fit the state: %v", err)
}

// checkGangPlan checks that a plan names a whole gang, and that the gang fits once the victims have
// gone. It returns the world and the hosts of each Place.
func (s *State) checkGangPlan(places []*musterv1.Place, victims []*world) (worlds []*world, hosts [][]*host, _ error) {
	if len(places) == 0 {
		return nil, nil, errors.New("it names no world")
	}
	leaving := slices.Clip(victims) // the worlds that give up their room for the plan
	for _, p := range places {
		w, err := s.worldToPlace(p)
		if err != nil {
			return nil, nil, err
		}
		worlds = append(worlds, w)
		if p.Anew {
			leaving = append(leaving, w)
		}
	}
	first := worlds[0]
	if gang := s.gangOf(first); !slices.Equal(gang, worlds) {
		return nil, nil, fmt.Errorf("it must name exactly the gang of world %s, which has %s",
			first.rec.World, plural(uint32(len(gang)), "world"))
	}
	b := s.balanceWithout(leaving, first.rec.Team)
	for i, w := range worlds {
		ownHosts, err := s.checkPlace(w, places[i], &b)
		if err != nil {
			return nil, nil, err
		}
		hosts = append(hosts, ownHosts)
	}
	return worlds, hosts, nil
}

// worldToPlace returns the world that a Place names, if that world may get hosts at present.
func (s *State) worldToPlace(p *musterv1.Place) (*world, error) {
	w, err := s.waitingWorld(p.GetGeneration(), p.GetAttempt())
	switch {
	case err != nil:
		return nil, err
	case AwaitsRegrouping(w.rec):
		return nil, fmt.Errorf("world %s gives way with its job", w.rec.World)
	case Rests(w.rec):
		return nil, fmt.Errorf("world %s would run nothing", w.rec.World)
	}
	return w, nil
}

// waitingWorld returns the world that a command of the scheduler names, if it still waits for hosts
// in that attempt. No world gets hosts unless the system is running.
func (s *State) waitingWorld(generation uint64, attempt uint32) (*world, error) {
	if !s.follows(LeaderSchedules) {
		return nil, errors.New("rules of version 1 place worlds by themselves")
	}
	w := s.byGeneration[generation]
	waits := w != nil && w.rec.Attempt == attempt && len(w.vacant) > 0 && MayAskForHosts(w.rec)
	if !waits || s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return nil, fmt.Errorf("attempt %d of generation %d does not wait for hosts", attempt, generation)
	}
	return w, nil
}

// gangOf returns w, which waits, and the other worlds of its gang, in the order of generations.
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

// A planBalance is the running account of a plan under check. It assumes that the leaving worlds
// have gone, and that the places which were checked so far have their hosts.
type planBalance struct {
	extraRoom  map[uint32]Room // what each host has beyond its unused room, by number; may be negative
	allocation Holding         // the whole allocation of the team
}

// balanceWithout returns the balance for a plan of a team, once some worlds have left their hosts.
func (s *State) balanceWithout(leaving []*world, team string) planBalance {
	b := planBalance{extraRoom: s.freedBy(leaving), allocation: s.holdingOf(team)}
	for _, w := range leaving {
		if w.rec.Team == team {
			b.allocation = b.allocation.With(w.rec, w.allocation.Times(-1))
		}
	}
	return b
}

// freedBy returns the room that each host gets back from some worlds, by its number. That can be
// less than the worlds occupy, since a host may have joined again without some of their devices.
func (s *State) freedBy(worlds []*world) map[uint32]Room {
	freed := map[uint32]Room{}
	for _, w := range worlds {
		for _, p := range w.places.Values() {
			freed[p.Host] = freed[p.Host].Plus(s.roomFreedBy(w, p))
		}
	}
	return freed
}

// checkPlace returns the hosts of a Place if w may have them, and counts their room in b.
func (s *State) checkPlace(w *world, p *musterv1.Place, b *planBalance) ([]*host, error) {
	sizes, err := s.checkLayout(w, p)
	if err != nil {
		return nil, err
	}
	return s.checkHostsOf(w, p, sizes, b)
}

// checkLayout returns the number of ranks in each place of p, if w wants those places.
func (s *State) checkLayout(w *world, p *musterv1.Place) (sizes []int, _ error) {
	switch {
	case len(p.FirstRanks) == 0 || len(p.FirstRanks) != len(p.Hosts):
		return nil, wantsOtherPlaces(w)
	case p.Anew:
		return s.checkNewLayout(w, p)
	}
	return checkVacantLayout(w, p)
}

// checkNewLayout is checkLayout for a Place that is anew. The places must follow procs_per_host,
// unless the request for the world has left that open.
func (s *State) checkNewLayout(w *world, p *musterv1.Place) (sizes []int, _ error) {
	ranks := s.sizeAfterPlace(w, p)
	greatest, regular := measureLayout(p.FirstRanks, ranks)
	if greatest == 0 {
		return nil, wantsOtherPlaces(w)
	}
	followsSpec := regular && greatest == min(ranks, w.rec.Spec.GetProcsPerHost())
	fitsRecord := regular || len(p.FirstRanks) <= MaxUnequalPlaces
	mayChoose := w.rec.ProcsPerHostChosen && fitsRecord
	isAllowed := followsSpec || mayChoose
	if !isAllowed || !s.mayStartAnew(w) {
		return nil, wantsOtherPlaces(w)
	}
	for i, from := range p.FirstRanks {
		sizes = append(sizes, int(endOfPlace(p.FirstRanks, i, ranks)-from))
	}
	return sizes, nil
}

// checkVacantLayout is checkLayout for a Place that fills vacant places. A world with a program
// needs hosts for all of them at once. Any other world takes its hosts as they come, in order.
func checkVacantLayout(w *world, p *musterv1.Place) (sizes []int, _ error) {
	count := len(p.FirstRanks)
	hasTooFew := count < len(w.vacant) && w.rec.Spec.GetExec() != nil
	if count > len(w.vacant) || hasTooFew {
		return nil, wantsOtherPlaces(w)
	}
	for i, first := range p.FirstRanks {
		from, to := RanksOf(w.rec, w.vacant[i])
		if first != from {
			return nil, wantsOtherPlaces(w)
		}
		sizes = append(sizes, int(to-from))
	}
	return sizes, nil
}

func wantsOtherPlaces(w *world) error {
	return fmt.Errorf("world %s wants other places", w.rec.World)
}

// mayStartAnew reports whether w has a program, and no rank has an order to start or has started.
// Then no rank depends on its place.
func (s *State) mayStartAnew(w *world) bool {
	for _, slot := range w.members.from(0) {
		if rec := s.recs.at(slot); rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order != 0 {
			return false
		}
	}
	return w.rec.Spec.GetExec() != nil
}

// checkHostsOf returns the hosts of p if each can take a place of w, and counts their room in b.
// The place on the i-th host has sizes[i] ranks, whichever ranks those are.
func (s *State) checkHostsOf(w *world, p *musterv1.Place, sizes []int, b *planBalance) ([]*host, error) {
	// The places that w keeps count as well. The first host fixes the value of the label `same`.
	placesOn := map[uint32]int{} // by the number of the host
	sameValue, isValueFixed := "", false
	if !p.Anew {
		sameValue, isValueFixed = s.presentSameValue(w)
		for _, kept := range w.places.Values() {
			placesOn[kept.Host]++
		}
	}

	asks := DemandOf(w.rec)
	hosts := make([]*host, len(p.Hosts))
	var total Room
	for i, number := range p.Hosts {
		h := s.hostAt(number)
		hasChanged := h == nil || s.hostRecord(h).incarnation > p.Number
		if hasChanged || (h.closed != noObstacle && !s.takesAsBackfill(h, w)) {
			return nil, fmt.Errorf("host %d has changed, or takes no work", number)
		}

		value, suits := asks.suits(h)
		hasOtherValue := isValueFixed && value != sameValue
		if !suits || !h.admits(w.rec) || hasOtherValue {
			return nil, fmt.Errorf("host %s does not suit world %s", h.name, w.rec.World)
		}
		sameValue, isValueFixed = value, true

		placesOn[number]++
		mayHaveSeveral := !h.isReserved() && MayShareHosts(w.rec)
		if placesOn[number] > 1 && !mayHaveSeveral {
			return nil, fmt.Errorf("host %s would have two places of world %s", h.name, w.rec.World)
		}

		need := asks.EachOn(h.rec.Spec).Times(sizes[i])
		allocation := need
		if asks.wholeHosts {
			size := h.offered().Minus(h.roomOut()) // h.size is zero during backfill
			need = need.Max(size)
			allocation = h.wholeAllocation(int64(sizes[i]), size.GPUs)
		}
		if !h.unused().Plus(b.extraRoom[number]).Covers(need) {
			return nil, fmt.Errorf("host %s has no room for %s", h.name, plural(uint32(sizes[i]), "rank"))
		}
		b.extraRoom[number] = b.extraRoom[number].Minus(need)
		total = total.Plus(allocation)
		hosts[i] = h
	}

	if err := s.checkRequiredHosts(w, placesOn); err != nil {
		return nil, err
	}

	if b.allocation.Exceeds(s.limitsOf(w.rec.Team), w.rec, total) != (Limit{}) {
		return nil, fmt.Errorf("world %s would exceed a limit of team %s", w.rec.World, w.rec.Team)
	}
	b.allocation = b.allocation.With(w.rec, total)
	return hosts, nil
}

// presentSameValue returns the value of the label `same` on the first host of w. ok is false if w
// has no host or names no such label, or if that host has ceased to suit w.
func (s *State) presentSameValue(w *world) (value string, ok bool) {
	_, first, hasHost := w.places.Min()
	if !hasHost || w.rec.Spec.GetSame() == "" {
		return "", false
	}
	return demandOf(w).suits(s.hostAt(first.Host))
}

// MayShareHosts reports whether a host that is not reserved may have several places of a world.
func MayShareHosts(w *musterv1.WorldRecord) bool {
	return !w.ProcsPerHostChosen && !needsHostPerPlace(w.Spec)
}

// placeWorld applies a Place that checkPlace has accepted, and returns the new places.
func (s *State) placeWorld(w *world, p *musterv1.Place, hosts []*host) (placed []*musterv1.PlaceRecord) {
	s.noteLenders(w, p)
	s.noteStartOfTask(w)
	if p.Anew {
		s.divideRanksAnew(w, p)
	}
	filled := slices.Clone(w.vacant[:len(hosts)])
	s.fillVacantPlaces(w, hosts)
	for _, place := range filled {
		if rec, hasHost := w.places.Get(place); hasHost {
			placed = append(placed, rec)
		}
	}
	return placed
}

// noteStartOfTask stores that w is about to get hosts, if it is a task without any. The waiting
// tasks of its array age from that time. The scheduler must read them all again, so the time
// advances at most once a second.
func (s *State) noteStartOfTask(w *world) {
	r, _ := s.roleOf(w.rec)
	if r == nil || !r.job.isArray() || w.places.Len() > 0 || !s.follows(arraysAgeAsOne) {
		return
	}
	if lastNs := r.job.rec.TaskStartedNs; lastNs != 0 && s.core.ClockNs-lastNs < second {
		return
	}
	s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.TaskStartedNs = nonZero(s.core.ClockNs) })
	for _, position := range r.queued.Keys() {
		queued, _ := r.worlds.Get(position)
		s.worldChanged(queued)
	}
}

// divideRanksAnew takes all hosts from w, and gives it the size and the places of p. Those places
// are vacant afterwards.
func (s *State) divideRanksAnew(w *world, p *musterv1.Place) {
	for _, old := range w.places.Values() {
		s.vacatePlace(w, old)
	}
	s.resize(w, s.sizeAfterPlace(w, p))
	greatest, regular := measureLayout(p.FirstRanks, Size(w.rec.Spec))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.FormerHosts = nil
		if rec.ProcsPerHostChosen {
			rec.Spec.ProcsPerHost = greatest
		}
		if regular {
			rec.FirstRanks = nil
		} else {
			rec.FirstRanks = p.FirstRanks
		}
	})
	s.updateWaiting(w)
}

// Worlds that get no hosts.

// applyPostpone lets a world go on waiting. If the scheduler wants its hosts for other worlds, the
// world gives them up. The first case that applies decides.
func (s *State) applyPostpone(p *musterv1.Postpone) *musterv1.Outcome {
	w, err := s.waitingWorld(p.GetGeneration(), p.GetAttempt())
	if err != nil {
		return refusePlan(err)
	}
	switch {
	case len(p.Together) > 0 && s.follows(jobsGiveWay):
		return s.giveWayWithJob(w, p)
	case p.Hosts == musterv1.Postpone_HOSTS_UNSPECIFIED || w.places.Len() == 0:
		s.beginPending(w)
	case p.Hosts == musterv1.Postpone_HOSTS_RELEASE && s.runsNothing(w):
		s.releaseHosts(w)
		s.updateWaiting(w)
		s.beginPending(w)
	case p.Hosts == musterv1.Postpone_HOSTS_GIVE_WAY && w.rec.Spec.GetRestart() != nil:
		s.yieldHosts(w, musterv1.RestartPolicy_RANKS_ALL, "it gives up its hosts, since it lacks some and makes no progress")
	default:
		return refusePlan(fmt.Errorf("world %s cannot give up its hosts", w.rec.World))
	}
	return &musterv1.Outcome{}
}

// runsNothing reports whether w has a program that no host runs, so that it can give up its hosts.
// If the place of rank 0 has ended, ranks that need each other must still meet at its host.
func (s *State) runsNothing(w *world) bool {
	needsMaster := s.hostOf(w, 0) != nil && !s.wantsHost(w, 0) && !s.areIndependent(w.rec)
	return w.rec.Spec.GetExec() != nil && !needsMaster && !s.mayRunAny(w, 0, Size(w.rec.Spec))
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

// mayRun reports whether a host runs the program of a rank, or has an order to start it. That
// includes a rank that is held back for its image: see record.phase.
func (r *record) mayRun() bool {
	isOrdered := r.assigned() == musterv1.Assignment_STATE_ASSIGNED && r.order != 0
	return r.isRunning() || isOrdered
}

// maxFormerHosts bounds WorldRecord.former_hosts.
const maxFormerHosts = 2048

// releaseHosts takes all hosts from a world that runs nothing, and stores which hosts they were.
func (s *State) releaseHosts(w *world) {
	var former []uint32
	for _, p := range w.places.Values() {
		former = append(former, p.Host)
		s.vacatePlace(w, p)
	}
	slices.Sort(former)
	former = slices.Compact(former)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FormerHosts = former[:min(len(former), maxFormerHosts)] })
}

// The claims of gangs. rules_pool_preemption.go has the rules for their victims.

// claimForGang gives claims to all worlds of a gang if they fit without the victims, or to none.
func (s *State) claimForGang(places []*musterv1.Place, victims []*world) error {
	worlds, _, err := s.checkGangPlan(places, victims)
	if err != nil {
		return err
	}
	for i, w := range worlds {
		s.setClaim(w, places[i])
		s.beginPending(w)
	}
	return nil
}

// dropGangClaims ends the claims of w and of the other worlds of its gang.
func (s *State) dropGangClaims(w *world) {
	for _, each := range s.gangOf(w) {
		s.dropClaim(each)
	}
}

// leaveGang takes a world that has ceased to wait out of its gang, if it has one. The other worlds
// lose their claims, since they may need fewer victims without it.
func (s *State) leaveGang(w *world) {
	if w.rec.Gang == 0 {
		return
	}
	if w.rec.Claim != nil {
		s.dropGangClaims(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Gang = 0 })
}
