package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file divides the ranks of a world into places, puts those on hosts, and takes them back.
//
// A place is consecutive ranks of a world, and is put on a host as a whole. With h procs per host,
// place p has the ranks [p·h, p·h+h), and the last place may have fewer. Such a layout is regular.
// If the scheduler divides a world in another way, the world's record lists the first ranks.
//
// A place that has a host has a PlaceRecord. Only those records determine which host runs a rank.
// A place without a host is vacant if one of its ranks waits to be started (vacantPlaces). A world
// waits for hosts while it has vacant places.
//
//	function             effect on a place
//	fillVacantPlaces     it gets a host, which is ordered to start its ranks
//	takeBackPlace        it loses its host, unless one of its ranks may have begun there
//	takeBackUnsuitable   the same, if its host has changed so that the place does not fit
//	vacatePlace          the only way to lose a host; the caller handles its ranks
//
// No place leaves a living host that may run one of its ranks: see rules_world_phases.go.
//
// A starting world with a program that gets no hosts becomes Pending (beginPending). Its start
// timeout begins anew when it has them all (endPending).
//
// These scripts in testdata show the rules: hosts_gang.txt, place_unequal.txt,
// hosts_self_joined.txt, hosts_moved.txt, hosts_changed.txt and hosts_smaller.txt.

// The layout of a world.

const (
	// maxPerHost bounds the ranks that one host is given.
	maxPerHost = 4096
	// maxPlaces bounds the places of a world with a program. While one of them is vacant, rules visit
	// all of them.
	maxPlaces = maxHosts
	// MaxUnequalPlaces bounds the places that the record of a world lists.
	MaxUnequalPlaces = 4096
	// maxChosenPerHost is the greatest procs_per_host of a world that leaves it open and has had no
	// hosts.
	maxChosenPerHost = 8
)

// Size returns the number of ranks that a spec asks for, or 0 if that is open or unknown.
func Size(spec *musterv1.WorldSpec) uint32 {
	n, _ := wantedSize(spec)
	return n
}

// PlacesOf returns how many places a world has, or 0 while its size is not known.
func PlacesOf(w *musterv1.WorldRecord) uint32 {
	if len(w.FirstRanks) > 0 {
		return uint32(len(w.FirstRanks))
	}
	return equalPlaces(w.Spec)
}

// equalPlaces returns the number of places in the regular layout of a spec.
func equalPlaces(spec *musterv1.WorldSpec) uint32 {
	size := uint64(Size(spec))
	perHost := uint64(spec.GetProcsPerHost())
	if perHost == 0 {
		return 0
	}
	return uint32((size + perHost - 1) / perHost)
}

// RanksOf returns the ranks [from, to) of a place. The range is empty if the world has no such
// place, or while its size is not known.
func RanksOf(w *musterv1.WorldRecord, place uint32) (from, to uint32) {
	size := uint64(Size(w.Spec))
	if first := w.FirstRanks; len(first) > 0 {
		if uint64(place) >= uint64(len(first)) {
			return 0, 0
		}
		return first[place], endOfPlace(first, int(place), uint32(size))
	}
	perHost := uint64(w.Spec.GetProcsPerHost())
	if perHost == 0 || uint64(place)*perHost >= size {
		return 0, 0
	}
	return uint32(uint64(place) * perHost), uint32(min(uint64(place+1)*perHost, size))
}

// endOfPlace returns the rank after the i-th place, in a world of some size.
func endOfPlace(firstRanks []uint32, i int, size uint32) uint32 {
	if i+1 < len(firstRanks) {
		return firstRanks[i+1]
	}
	return size
}

// placeOf returns the index of the place that has a rank.
func placeOf(w *musterv1.WorldRecord, rank uint32) uint32 {
	if len(w.FirstRanks) == 0 {
		return rank / max(w.Spec.GetProcsPerHost(), 1)
	}
	i, found := slices.BinarySearch(w.FirstRanks, rank)
	if !found {
		i--
	}
	return uint32(i)
}

// hostOf returns the host that has a rank of w, or nil if its place has no host.
func (s *State) hostOf(w *world, rank uint32) *host {
	p, ok := w.places.Get(placeOf(w.rec, rank))
	if !ok {
		return nil
	}
	return s.hostAt(p.Host)
}

// measureLayout returns the number of ranks in the greatest place, and whether the layout is
// regular. It returns 0 unless firstRanks divides a world of this size into places that a host can
// have.
func measureLayout(firstRanks []uint32, size uint32) (greatest uint32, regular bool) {
	if len(firstRanks) == 0 || len(firstRanks) > maxPlaces || firstRanks[0] != 0 {
		return 0, false
	}
	regular = true
	for i, from := range firstRanks {
		to := endOfPlace(firstRanks, i, size)
		if to <= from || to-from > maxPerHost {
			return 0, false
		}
		ranks := to - from
		isRemainder := to == size && ranks < greatest
		if i > 0 && ranks != greatest && !isRemainder {
			regular = false
		}
		greatest = max(greatest, ranks)
	}
	return greatest, regular
}

// hasValidLayout reports whether the first ranks in a record, if it has any, agree with its spec.
func hasValidLayout(w *musterv1.WorldRecord) bool {
	if len(w.FirstRanks) == 0 {
		return true
	}
	greatest, _ := measureLayout(w.FirstRanks, Size(w.Spec))
	return greatest != 0 && greatest == w.Spec.GetProcsPerHost() && len(w.FirstRanks) <= MaxUnequalPlaces
}

// How places get hosts.

// everyPlace lists all places that a world can have, and never changes. All worlds that wait for
// their first hosts have the same vacant places, so they share prefixes of this list.
var everyPlace = func() []uint32 {
	all := make([]uint32, maxPlaces) // an array would be copied twice at the start of each command
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}()

// vacantPlaces returns the places of w that have no host and want one, in ascending order. The
// caller must not change the result. A world without a program only gets hosts that are reserved
// for it, so it has no more vacant places than such hosts.
func (s *State) vacantPlaces(w *world) []uint32 {
	places := PlacesOf(w.rec)
	most := int(places)
	if w.rec.Spec.GetExec() == nil {
		most = min(most, w.reserved.Len())
	}

	// These two cases need no visit of all ranks, which may take long.
	if w.places.Len() == most || w.isLive() {
		return nil
	}
	if w.places.Len() == 0 && w.members.len() == 0 && most <= maxPlaces {
		return everyPlace[:most:most]
	}

	// The loop collects each place that has no host and wants one. To save memory, the result is a
	// prefix of everyPlace until the loop skips a place.
	vacant := everyPlace[:0:0]
	for p := uint32(0); p < places && len(vacant) < most; p++ {
		if _, hasHost := w.places.Get(p); hasHost || !s.wantsHost(w, p) {
			continue
		}
		if len(vacant) == int(p) && p < maxPlaces { // all places so far are vacant
			vacant = everyPlace[: p+1 : p+1]
		} else {
			vacant = append(vacant, p) // this copies a prefix of everyPlace, which has no capacity left
		}
	}
	return vacant
}

// wantsHost reports whether a rank of a place waits to be started. Until the world is Live, that
// includes a rank whose process has joined by itself and is lost.
func (s *State) wantsHost(w *world, place uint32) bool {
	from, to := RanksOf(w.rec, place)
	for rank := from; rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			return true
		}
		rec := s.recs.at(slot)
		if rec.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			return true
		}
		if !rec.isHosted() && isLost(rec) && !w.rec.Condition.WasLive {
			return true
		}
	}
	return false
}

// fillVacantPlaces puts the i-th vacant place of w on the i-th host, and orders the hosts to start
// the ranks. The caller has checked that the places fit.
func (s *State) fillVacantPlaces(w *world, hosts []*host) {
	placesRankZero := w.vacant[0] == 0
	var ranks []uint32
	var names []string
	for i, h := range hosts {
		place := w.vacant[i]
		s.putPlace(w, place, h)
		ranks = append(ranks, s.assignRanks(w, place)...)
		if len(names) == 0 || names[len(names)-1] != h.name {
			names = append(names, h.name)
		}
	}
	if len(ranks) > 0 {
		s.emitAssignedRanks(w, ranks, names)
	}
	s.updateWaiting(w)
	s.endPending(w)
	if placesRankZero && s.masterMoved(w) {
		s.startOthersAgain(w)
	}
	s.scheduleSpawns(w)
}

// emitAssignedRanks emits one event for the ranks of w that have got hosts.
func (s *State) emitAssignedRanks(w *world, ranks []uint32, hostNames []string) {
	e := eventOfRanks(w.rec, musterv1.Event_KIND_ASSIGNED, musterv1.Role_ROLE_WORKER, ranks)
	e.Text = "to " + printNames(hostNames)
	if len(hostNames) == 1 {
		e.Machine = hostNames[0]
	}
	s.emit(e)
}

// startOthersAgain restarts the ranks of w that were ordered to meet rank 0 at an earlier host.
// That host was lost before it started rank 0.
func (s *State) startOthersAgain(w *world) {
	var restarted []uint32
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		switch {
		case rec.isRunning():
			s.restartInPlace(w, rank)
			restarted = append(restarted, rank)
		case rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order != 0:
			s.unassignRank(w, slot, rec)
		}
	}
	if len(restarted) > 0 {
		restart := s.describeRestart(scopeRanks, musterv1.Cause_FAULT_HOST)
		s.emitRestarted(w, restarted, restart, "because rank 0 got another host")
	}
	if s.follows(driversCloseHosts) { // a GPU that kept its running rank may take no new one
		keepsDevices := func(p *musterv1.PlaceRecord) bool { return !s.hostAt(p.Host).withholds(p) }
		s.takeBackUnsuitable(slices.DeleteFunc(w.places.Values(), keepsDevices))
	}
}

// isAnyRunning reports whether a host runs any rank of w that is not in except, which ascends.
func (s *State) isAnyRunning(w *world, except []uint32) bool {
	for rank, slot := range w.members.from(0) {
		if !s.recs.at(slot).isRunning() {
			continue
		}
		if _, isExcepted := slices.BinarySearch(except, rank); !isExcepted {
			return true
		}
	}
	return false
}

// beginPending makes a world that waits for hosts Pending, if mayBePending allows that. The start
// timeout does not run while a world is Pending.
func (s *State) beginPending(w *world) {
	if w.mayBePending() {
		s.setCondition(w, musterv1.Status_STATUS_PENDING, waitsForHosts)
	}
}

// waitsForHosts is the reason of a Pending world that is in the queue.
const waitsForHosts = "waits for hosts"

// mayBePending reports whether w can become Pending: it has a program, and is starting without
// having been Live in its attempt. It returns false if w is Pending already.
func (w *world) mayBePending() bool {
	return isStarting(w.rec.Condition) && w.rec.Spec.GetExec() != nil
}

// endPending makes a Pending world Starting once it waits for no host. Its start timeout begins.
func (s *State) endPending(w *world) {
	if w.rec.Condition.Status == musterv1.Status_STATUS_PENDING && len(w.vacant) == 0 {
		s.setCondition(w, musterv1.Status_STATUS_STARTING, "starting")
		s.settleStart(w)
		s.reportTimer(Timer{AtNs: s.core.ClockNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
	}
}

// beforePlacesChange records the usage of the places that w has had so far. It also notes the
// change for the scheduler, and touches w so that the clock of its time limit follows.
func (s *State) beforePlacesChange(w *world) {
	if s.follows(LeaderSchedules) {
		s.chargeUsage(w)
		s.chargeAccount(w)
		s.worldChanged(w)
		s.touch(w)
	}
}

// How places lose their hosts.

// takeBackUnsuitable takes back each of the places that has not begun, and has ceased to fit its
// host.
func (s *State) takeBackUnsuitable(places []*musterv1.PlaceRecord) {
	for _, p := range places {
		if w := s.worlds[p.World]; !s.stillFits(w, p) {
			s.takeBackPlace(w, p)
		}
	}
}

// stillFits reports whether the host of a place has what the place needs. An agent that joins again
// may offer less than before, have other labels, or bring GPUs that the place should have.
func (s *State) stillFits(w *world, p *musterv1.PlaceRecord) bool {
	h := s.hostAt(p.Host)
	asks := DemandOf(w.rec)
	value, suits := asks.suits(h)

	// The label `same` must agree with that of the first other host of w, if there is one.
	otherValue := value
	if asks.Same != "" {
		w.places.Scan(func(_ uint32, other *musterv1.PlaceRecord) bool {
			if other.Host == p.Host {
				return true
			}
			otherValue, _ = asks.suits(s.hostAt(other.Host))
			return false
		})
	}
	if !suits || value != otherValue || !h.admits(w.rec) {
		return false
	}
	hasRoom := !h.isOverfullFor(asks.Each)
	if asks.wholeHosts {
		hasRoom = h.stillFitsWhole(w.rec, p)
	}
	hasItsGPUs := !h.withholds(p) && !s.lacksNewGPUs(w, p)
	return hasRoom && hasItsGPUs && !LacksUser(w.rec, p.Host)
}

// isOverfullFor reports whether the places and survivors on h exceed its offer in a resource that a
// rank needs. It ignores GPUs, which withholds checks by their names.
func (h *host) isOverfullFor(each Room) bool {
	left := h.offered().Minus(h.used).Minus(h.survivorRoom())
	lacksCPUs := left.MilliCPUs < 0 && each.MilliCPUs > 0
	lacksMemory := left.Memory < 0 && each.Memory > 0
	return left.Slots < 0 || lacksCPUs || lacksMemory
}

// takeBackPlace lets another host have a place, unless the present host has accepted a rank there,
// or may have done so.
func (s *State) takeBackPlace(w *world, p *musterv1.PlaceRecord) {
	if s.isBoundToHost(w, p) {
		return
	}
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() > musterv1.Assignment_STATE_ASSIGNED {
			return // the rank was accepted, has started or has ended
		}
	}
	s.unassignPlace(w, p)
	// The host ends a replaced run when it gets the order for the next one, which will not come now.
	// With a max-grace, vacatePlace sends this verdict.
	if _, hasMaxGrace := s.maxGraceOf(w.rec); !hasMaxGrace && s.follows(takenPlacesEndRuns) {
		s.sendVacated(w, p, s.hostAt(p.Host), 0)
	}
	s.vacatePlace(w, p)
	s.updateWaiting(w)
}

// unassignPlace is unassignRank for each hosted rank of a place.
func (s *State) unassignPlace(w *world, p *musterv1.PlaceRecord) {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if slot, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() {
			s.unassignRank(w, slot, rec)
		}
	}
}

// unassignRank takes a rank that has not begun back from its host. The rank waits for a new order.
// It gets a new incarnation, since the host may have acted on the old order.
func (s *State) unassignRank(w *world, slot Slot, rec *record) {
	s.giveUpIfUnheard(w, rec)
	s.giveUpReplacedRun(w, rec)
	s.cancelSpawn(w, rec)
	fresh := rec.clone()
	fresh.incarnation = s.draw()
	fresh.order = 0
	fresh.machineName = nil
	fresh.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
	s.replaceMember(w, slot, fresh)
}

// vacatePlace takes a place from its host, and bounds the programs that may still run there. It
// does not change the ranks. If w may want another host, the caller then calls updateWaiting.
//
// A place that isBoundToHost stays. A rule that needs it must stop its ranks first.
func (s *State) vacatePlace(w *world, p *musterv1.PlaceRecord) {
	if s.isBoundToHost(w, p) {
		return
	}
	s.giveUpReplacedRunsOf(w, p)
	h := s.hostAt(p.Host)
	s.dropPlace(w, p, h)
	s.entry.effects.Vacated = append(s.entry.effects.Vacated, Vacated{w.rec.Generation, s.hostRecord(h).ref()})
	s.endStrays(w, p, h)
	s.armForgetHost(h) // a lost host is not forgotten while it has places
}
