package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A place is the ranks [p·h, p·h+h) of a world with h procs per host, and is put on a host as a
// whole. The records of places are the only ones that say which host runs a rank.

const (
	// maxPerHost bounds the ranks that one host is given.
	maxPerHost = 4096
	// maxPlaces bounds the places of a world with a program. While one of them wants a host, rules
	// visit all.
	maxPlaces = maxHosts
)

// everyPlace lists all places that a world can have. Worlds share it, since all that wait for their
// first hosts have the same vacant places. It never changes.
var everyPlace = func() (all [maxPlaces]uint32) {
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}()

// checkProcsPerHost refuses a spec whose places are too large for any host, or too many.
func checkProcsPerHost(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if n, definite := wanted(spec); definite && min(n, spec.GetProcsPerHost()) > maxPerHost {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"a host of world %s would run %d procs: at most %d", spec.GetWorld(), min(n, spec.GetProcsPerHost()), maxPerHost)
	}
	if n := placesOf(spec); spec.GetExec() != nil && n > maxPlaces {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"world %s would have %d places with %d procs each: at most %d, so put more procs on a host", spec.GetWorld(), n, spec.GetProcsPerHost(), maxPlaces)
	}
	if n := spec.GetExec().GetDevicesPerProc(); n > maxDevices {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.exec.devices_per_proc", "%d: at most %d", n, maxDevices)
	}
	return nil
}

// mostChosen is the greatest procs_per_host that the state chooses by itself.
const mostChosen = 8

// chooseProcsPerHost returns the greatest number of procs per host with which a new world fits now.
// If there is none, it is one with which the world fits once all hosts are idle, or else one for
// which a host is large enough.
func (s *State) chooseProcsPerHost(spec *musterv1.WorldSpec, team string) uint32 {
	n, _ := wanted(spec)
	highest := max(min(mostChosen, n), 1)
	if onlyReserved(spec) {
		return highest
	}
	type offer struct {
		value string // of the label `same`
		room  room
	}
	now, idle := map[offer]int{}, map[offer]int{} // how many hosts have it
	labels := &demand{on: spec.GetOn(), same: spec.GetSame(), team: team}
	for _, h := range unsorted(nil, s.pool.hosts) {
		if value, ok := labels.suits(h); ok && !h.isReserved() {
			now[offer{value, h.free}]++
			idle[offer{value, h.size}]++
		}
	}
	for _, try := range []struct {
		hosts map[offer]int
		whole bool
	}{{now, true}, {idle, true}, {idle, false}} {
		for perHost := highest; perHost > 0; perHost-- {
			asks := demand{slots: perHost, devices: perHost * spec.GetExec().GetDevicesPerProc()}
			places, need := map[string]int{}, 1
			for _, o := range unsortedKeys(try.hosts) {
				places[o.value] += try.hosts[o] * asks.places(o.room)
			}
			if try.whole {
				need = int((n + perHost - 1) / perHost)
			}
			if most(places) >= need {
				return perHost
			}
		}
	}
	return highest
}

// chooseAgain chooses the procs per host of w anew, if that was left open and the hosts that are
// there cannot run it. It returns how many hosts it has visited.
func (s *State) chooseAgain(w *world) (visited int) {
	if !w.rec.ProcsPerHostChosen || w.places.Len() > 0 || w.supervised > 0 || !s.neverFits(w) {
		return 0
	}
	if n := s.chooseProcsPerHost(w.rec.Spec, w.rec.Team); n != w.rec.Spec.ProcsPerHost {
		s.endWait(w)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.ProcsPerHost = n })
		s.wait(w)
	}
	return len(s.pool.hosts)
}

// ranksOf returns the ranks [from, to) of a place. There are none while the size of the world is
// not known.
func ranksOf(spec *musterv1.WorldSpec, place uint32) (from, to uint32) {
	n, definite := wanted(spec)
	h := uint64(spec.GetProcsPerHost())
	if !definite || h == 0 || uint64(place)*h >= uint64(n) {
		return 0, 0
	}
	return uint32(uint64(place) * h), uint32(min(uint64(place+1)*h, uint64(n)))
}

// placesOf returns how many places a world has; 0 while its size is not known.
func placesOf(spec *musterv1.WorldSpec) uint32 {
	n, definite := wanted(spec)
	h := spec.GetProcsPerHost()
	if !definite || h == 0 {
		return 0
	}
	return uint32((uint64(n) + uint64(h) - 1) / uint64(h))
}

// hostOf returns the host that has a rank of w; nil if its place is vacant.
func (s *State) hostOf(w *world, rank uint32) *host {
	p, ok := w.places.Get(rank / max(w.rec.Spec.GetProcsPerHost(), 1))
	if !ok {
		return nil
	}
	return s.hostAt(p.Host)
}

// vacantPlaces returns the places of w that want a host: those with a rank that is not started. A
// world without a program only gets hosts that are reserved for it.
func (s *State) vacantPlaces(w *world) []uint32 {
	most := int(placesOf(w.rec.Spec))
	if w.rec.Spec.GetExec() == nil {
		most = min(most, w.reserved.Len())
	}
	if w.places.Len() == most || w.isLive() { // a visit of all ranks may take long
		return nil
	}
	vacant := everyPlace[:0:0]
	for p := uint32(0); p < placesOf(w.rec.Spec) && len(vacant) < most; p++ {
		switch _, ok := w.places.Get(p); {
		case ok || !s.wantsHost(w, p):
		case len(vacant) == int(p) && p < maxPlaces: // so far, all are vacant
			vacant = everyPlace[: p+1 : p+1]
		default:
			vacant = append(vacant, p) // copies, since there is no capacity left
		}
	}
	return vacant
}

// wantsHost reports whether a rank of a place waits to be started. Until the world is Live, that
// includes ranks of processes that joined by themselves and are lost.
func (s *State) wantsHost(w *world, place uint32) bool {
	from, to := ranksOf(w.rec.Spec, place)
	for rank := from; rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			return true
		}
		rec := s.recs.at(slot)
		if rec.assigned() == musterv1.Assignment_STATE_ASSIGNED || !rec.isHosted() && isLost(rec) && !w.rec.Condition.WasLive {
			return true
		}
	}
	return false
}

// maxSearched bounds the hosts that a command visits in searches that find too few. There can only
// be some while hosts are kept for another world.
const maxSearched = 40_000

// fillPlaces gives hosts to the waiting worlds that fit now, in their order. A world with a program
// gets all its hosts at once, or none.
func (s *State) fillPlaces() {
	if !s.pool.grown {
		return
	}
	s.pool.grown = false
	if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return
	}
	searched, missed := 0, map[*demand]int{} // the fewest places for which a search found too few hosts
	queue := s.pool.queue[:0]                // a copy, since worlds leave the list
	s.pool.waiting.Scan(func(w *world) bool { queue = append(queue, w); return true })
	s.pool.queue = queue
	defer clear(queue)
	holders, held := holdersOf(queue)
	for _, w := range queue {
		s.leaveValue(w)
		if searched < maxSearched {
			searched += s.chooseAgain(w)
		}
		isNew, fewest := w.demand == nil, missed[w.demand]
		if fewest > 0 && len(w.vacant) >= fewest && w.reserved.Len() == 0 {
			continue
		}
		if isNew || searched < maxSearched && s.mayFit(w) {
			if hosts := s.choose(w); len(hosts) > 0 {
				s.fill(w, hosts)
			} else if !isNew {
				searched += s.pool.open.Len()
				missed[w.demand] = len(w.vacant)
			}
		}
		if len(w.vacant) > 0 { // every world that waits has counts, also in a state that was loaded
			s.countDemandFor(w)
			if (w.reserved.Len() > 0 || len(w.vacant) <= w.demand.free.most+held) && s.makeWay(w, holders) {
				if hosts := s.choose(w); len(hosts) > 0 {
					s.fill(w, hosts)
				}
			}
		}
		if len(w.vacant) > 0 {
			s.beginPending(w)
		}
	}
}

// holdersOf returns the worlds that have hosts and wait for more before they start, the last one
// first, and how many ranks their places have together.
func holdersOf(waiting []*world) (all []*world, ranks int) {
	for _, w := range slices.Backward(waiting) {
		if w.places.Len() > 0 && w.supervised == 0 && w.rec.Spec.GetExec() != nil {
			all = append(all, w)
			ranks += w.places.Len() * int(w.rec.Spec.ProcsPerHost)
		}
	}
	return all, ranks
}

// makeWay takes the hosts back from holders that come after w, if w fits then. Without that, two
// worlds that each have hosts could wait for each other. It reports whether it has taken any.
func (s *State) makeWay(w *world, holders []*world) (taken bool) {
	later := slices.DeleteFunc(slices.Clone(holders), func(v *world) bool { return !compareWaiting(w, v) || s.isAnyRunning(v, nil) })
	if len(later) == 0 || !s.fitsWithout(later, w) {
		return false
	}
	for _, v := range later {
		if s.mayFit(w) {
			break
		}
		taken = true
		s.leaveHosts(v)
	}
	return taken
}

// fitsWithout reports whether w would fit if some other worlds had no hosts.
func (s *State) fitsWithout(others []*world, w *world) bool {
	free := w.demand.free.clone()
	rooms := map[uint32]room{} // without those worlds, by number of the host
	roomOf := func(h *host) room { return cmp.Or(rooms[h.rec.Number], h.free) }
	for _, v := range others {
		for _, p := range v.places.Values() {
			h := s.hostAt(p.Host)
			if h.size.slots == 0 {
				continue
			}
			from, to := ranksOf(v.rec.Spec, p.Place)
			before := roomOf(h)
			now := room{before.slots + to - from, before.devices + uint32(len(p.Devices))}
			rooms[p.Host] = now
			if value, ok := w.demand.suits(h); ok && !h.isReserved() {
				free.add(value, w.demand.places(now)-w.demand.places(before))
			}
		}
	}
	return s.fits(w, &free, roomOf)
}

// leaveHosts takes all hosts back from a world that runs nothing.
func (s *State) leaveHosts(w *world) {
	for _, p := range w.places.Values() {
		s.takeBack(w, p)
	}
}

// leaveValue lets w leave its hosts if no other one with their value of the label `same` has room,
// but there is another value with room for all places.
func (s *State) leaveValue(w *world) {
	if w.places.Len() == 0 || w.rec.Spec.GetSame() == "" || w.supervised > 0 || w.rec.Spec.GetExec() == nil {
		return
	}
	s.countDemandFor(w)
	if !s.mayFit(w) && w.demand.free.most >= int(placesOf(w.rec.Spec)) && !s.isAnyRunning(w, nil) {
		s.leaveHosts(w)
	}
}

// mayFit reports whether there is room for w, hosts that are kept for another world included.
func (s *State) mayFit(w *world) bool {
	return s.fits(w, &w.demand.free, func(h *host) room { return h.free })
}

// fits reports whether w fits, given how many places fit in the hosts that are not reserved.
func (s *State) fits(w *world, unreserved *tally, of func(*host) room) bool {
	if w.reserved.Len() == 0 && (w.places.Len() == 0 || w.rec.Spec.GetSame() == "") { // most worlds, and there may be thousands
		return unreserved.most >= len(w.vacant) && !onlyReserved(w.rec.Spec)
	}
	_, ok := s.valueFor(w, unreserved, of)
	return ok
}

// valueFor returns the value of the label `same` under which w fits. That is the one of the hosts
// that it has, if any. Otherwise it prefers the one with the least room, and of these the first.
func (s *State) valueFor(w *world, unreserved *tally, of func(*host) room) (value string, ok bool) {
	need := len(w.vacant)
	if w.rec.Spec.GetExec() == nil {
		need = 1
	}
	counts := unreserved.of
	if onlyReserved(w.rec.Spec) {
		counts = nil
	}
	if w.reserved.Len() > 0 {
		counts = maps.Clone(counts)
		if counts == nil {
			counts = map[string]int{}
		}
		asks := demandOf(w)
		w.reserved.Scan(func(_ string, h *host) bool {
			if v, suits := asks.suits(h); suits && asks.places(of(h)) > 0 && !s.hasPlaceOf(h, w) {
				counts[v]++
			}
			return true
		})
	}
	present, isBound := s.presentValue(w)
	least := 0
	for _, v := range unsortedKeys(counts) {
		if n := counts[v]; n >= need && (!isBound || v == present) && (!ok || n < least || n == least && v < value) {
			value, least, ok = v, n, true
		}
	}
	return value, ok
}

// presentValue returns the value of the label `same` of the hosts that w has; ok is false if it has
// none, or wants no such label.
func (s *State) presentValue(w *world) (value string, ok bool) {
	_, p, any := w.places.Min()
	if !any || w.rec.Spec.GetSame() == "" {
		return "", false
	}
	return demandOf(w).suits(s.hostAt(p.Host))
}

// onlyReserved reports whether a world takes no other hosts than those that are reserved for it.
func onlyReserved(spec *musterv1.WorldSpec) bool {
	return spec.GetReservedOnly() || spec.GetExec() == nil
}

// hasPlaceOf reports whether a host has a place of w. A reserved host has one at most.
func (s *State) hasPlaceOf(h *host, w *world) bool {
	return slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool { return p.World == w.rec.World })
}

// choose returns a host for each vacant place of w; none if there are too few. Hosts that are
// reserved for w come first. A host takes several places only if there are not enough hosts.
func (s *State) choose(w *world) []*host {
	need, asks, partial := len(w.vacant), demandOf(w), w.rec.Spec.GetExec() == nil
	kept, value := s.keptFor(w), ""
	if asks.same != "" {
		s.countDemandFor(w)
		free := &w.demand.free
		if kept != nil {
			free = s.countBeside(kept, asks)
		}
		var ok bool
		if value, ok = s.valueFor(w, free, func(h *host) room { return h.free }); !ok {
			return nil
		}
	}
	var chosen []*host
	w.reserved.Scan(func(_ string, h *host) bool {
		if v, ok := asks.suits(h); ok && v == value && asks.places(h.free) > 0 && !s.hasPlaceOf(h, w) {
			chosen = append(chosen, h)
		}
		return len(chosen) < need
	})
	if partial {
		return chosen
	}
	if len(chosen) < need && !w.rec.Spec.GetReservedOnly() {
		chosen = append(chosen, s.chooseOpen(asks, kept, value, need-len(chosen))...)
	}
	if len(chosen) < need {
		return nil
	}
	return chosen
}

// countDemandFor makes sure that w has counts.
func (s *State) countDemandFor(w *world) {
	if w.demand == nil {
		s.countDemand(w)
	}
}

// chooseOpen returns up to need hosts that are not reserved; some several times if there are fewer.
func (s *State) chooseOpen(asks, kept *demand, value string, need int) []*host {
	var hosts []*host
	s.pool.open.Ascend(&host{free: room{slots: asks.slots}}, func(h *host) bool {
		if v, ok := asks.suits(h); ok && v == value && asks.places(h.free) > 0 && !kept.couldUse(h) {
			hosts = append(hosts, h)
		}
		return len(hosts) < need
	})
	left := need - len(hosts)
	var chosen []*host
	for _, h := range hosts {
		more := min(left, asks.places(h.free)-1)
		left -= more
		chosen = append(chosen, slices.Repeat([]*host{h}, 1+more)...)
	}
	return chosen
}

// countBeside returns how many places fit in the hosts that are neither reserved nor kept.
func (s *State) countBeside(kept, asks *demand) *tally {
	free := newTally()
	s.pool.open.Scan(func(h *host) bool {
		if value, ok := asks.suits(h); ok && !kept.couldUse(h) {
			free.add(value, asks.places(h.free))
		}
		return true
	})
	return &free
}

// keptFor returns what the first world asks for that has waited for too long, if w comes later. The
// hosts that it could use are kept for it; without that, a large world could wait forever. A world
// that the pool could not run at all gets nothing. The result is nil if no hosts are kept.
func (s *State) keptFor(w *world) (kept *demand) {
	s.pool.waiting.Scan(func(first *world) bool {
		if first == w {
			return false
		}
		if first.demand == nil || s.core.ClockNs-first.rec.AttemptSinceNs < s.core.Settings.GetReserveAfterNs() {
			return true
		}
		if onlyReserved(first.rec.Spec) || s.neverFits(first) {
			return true
		}
		kept = first.demand
		return false
	})
	return kept
}

// couldUse reports whether a host could take a place if it were idle. A nil demand uses none.
func (d *demand) couldUse(h *host) bool {
	if d == nil {
		return false
	}
	_, ok := d.suits(h)
	return ok && d.places(h.size) > 0
}

// fill puts the vacant places of w on hosts, and orders them to start the ranks.
func (s *State) fill(w *world, hosts []*host) {
	var ranks []uint32
	var names []string
	moved := w.vacant[0] == 0
	for i, h := range hosts {
		place := w.vacant[i]
		s.putPlace(w, place, h)
		ranks = append(ranks, s.assignRanks(w, place)...)
		if len(names) == 0 || names[len(names)-1] != h.name {
			names = append(names, h.name)
		}
	}
	if len(ranks) > 0 {
		e := eventOfRanks(w.rec, musterv1.Event_KIND_ASSIGNED, musterv1.Role_ROLE_WORKER, ranks)
		if e.Text = "to " + printNames(names); len(names) == 1 {
			e.Machine = names[0]
		}
		s.emit(e)
	}
	s.wait(w)
	s.endPending(w)
	if moved && s.masterMoved(w) {
		s.startOthersAgain(w)
	}
	s.scheduleSpawns(w)
}

// startOthersAgain lets the ranks of w start again that were ordered to meet rank 0 at an earlier
// host, which was lost before it started that rank.
func (s *State) startOthersAgain(w *world) {
	var ranks []uint32
	for rank, slot := range w.members.from(0) {
		if rec := s.recs.at(slot); rec.isRunning() {
			s.restartRank(w, rank)
			ranks = append(ranks, rank)
		} else if rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order != 0 {
			s.unassign(w, slot, rec)
		}
	}
	if len(ranks) > 0 {
		s.emitMembers(w, musterv1.Event_KIND_RESTARTED, musterv1.Role_ROLE_WORKER, ranks, "because rank 0 got another host")
	}
}

// beginPending makes a world with a program Pending if it waits for hosts before it was ever Live.
// Its start timeout does not run meanwhile.
func (s *State) beginPending(w *world) {
	if isStarting(w.rec.Condition) && w.rec.Spec.GetExec() != nil {
		s.setCondition(w, musterv1.Status_STATUS_PENDING, "waits for hosts")
	}
}

// endPending lets the start timeout of a Pending world begin once it waits for no host.
func (s *State) endPending(w *world) {
	if w.rec.Condition.Status == musterv1.Status_STATUS_PENDING && len(w.vacant) == 0 {
		s.setCondition(w, musterv1.Status_STATUS_STARTING, "starting")
		s.settleStart(w)
		s.timer(Timer{AtNs: s.core.ClockNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
	}
}

// putPlace gives a place of w to a host, with the first devices that are free.
func (s *State) putPlace(w *world, place uint32, h *host) {
	from, to := ranksOf(w.rec.Spec, place)
	rec := &musterv1.PlaceRecord{World: w.rec.World, Place: place, Host: h.rec.Number}
	if n := (to - from) * w.rec.Spec.GetExec().GetDevicesPerProc(); n > 0 {
		rec.Devices = h.freeDevices()[:n]
	}
	s.withdraw(h)
	s.linkPlace(w, rec, h)
	s.offer(h)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Place{Place: rec}})
}

func comparePlaces(a, b *musterv1.PlaceRecord) int {
	if c := strings.Compare(a.World, b.World); c != 0 {
		return c
	}
	return int(a.Place) - int(b.Place)
}

// linkPlace adds a place to the indexes of its world and its host.
func (s *State) linkPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	from, to := ranksOf(w.rec.Spec, rec.Place)
	w.places.Set(rec.Place, rec)
	i, _ := slices.BinarySearchFunc(h.places, rec, comparePlaces)
	h.places = slices.Insert(h.places, i, rec)
	h.used += to - from
}

// vacate takes a place from its host.
func (s *State) vacate(w *world, rec *musterv1.PlaceRecord) {
	h := s.hostAt(rec.Host)
	from, to := ranksOf(w.rec.Spec, rec.Place)
	s.withdraw(h)
	w.places.Delete(rec.Place)
	if i, found := slices.BinarySearchFunc(h.places, rec, comparePlaces); found {
		h.places = slices.Delete(slices.Clone(h.places), i, i+1)
	}
	h.used -= to - from
	s.offer(h)
	s.entry.digest.dropped("place", rec)
	s.forgetLater(h)
}

// assignRanks assigns the ranks of a place that are to be started, and returns them. A living
// process that joined by itself keeps its rank.
func (s *State) assignRanks(w *world, place uint32) (assigned []uint32) {
	from, to := ranksOf(w.rec.Spec, place)
	for rank := from; rank < to; rank++ {
		m := id.Worker(w.rec.World, rank)
		_, present := s.lookup(m)
		if present.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			assigned = append(assigned, rank)
			continue
		}
		if present.isHosted() || present != nil && (isHealthy(present) || present.isAlive()) {
			continue
		}
		if present != nil {
			s.supersede(w, present)
		}
		s.supersedeDetached(m)
		rec := s.newRecord(m, musterv1.Mode_MODE_MANAGED_BY_SYSTEM, w.rec.Timeouts)
		rec.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
		s.putMember(w, rec, s.core.ClockNs)
		assigned = append(assigned, rank)
	}
	return assigned
}

// scheduleSpawns orders hosts to start the ranks that they have not been ordered to start.
//
// A world with a program starts as a gang. Its orders wait until every place has a host. The host
// of place 0 gets them first and chooses the port at which the processes meet; then the other hosts
// get theirs. In any other world each host gets its orders at once.
func (s *State) scheduleSpawns(w *world) {
	if w.rec.Spec == nil || w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 {
		return
	}
	places := placesOf(w.rec.Spec)
	if exec := w.rec.Spec.Exec; exec != nil {
		if len(w.vacant) > 0 {
			return
		}
		if s.masterMoved(w) && !s.isAnyRunning(w, nil) {
			s.setMaster(w, nil, 0)
		}
		if w.rec.MasterAddress == "" {
			first := s.masterOf(w)
			if first == nil {
				return
			}
			s.setMaster(w, first, exec.MasterPort)
		}
		if w.rec.MasterPort == 0 && s.hostOf(w, 0) != nil { // else nobody chooses a port
			places = 1
		}
	}
	w.places.Scan(func(place uint32, rec *musterv1.PlaceRecord) bool {
		if place >= places {
			return false
		}
		from, to := ranksOf(w.rec.Spec, place)
		for rank := from; rank < to; rank++ {
			s.scheduleSpawn(w, rank, s.hostAt(rec.Host))
		}
		return true
	})
}

// scheduleSpawn orders a host to start a rank, unless that was done.
func (s *State) scheduleSpawn(w *world, rank uint32, h *host) {
	m := id.Worker(w.rec.World, rank)
	slot, rec := s.lookup(m)
	if rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order != 0 {
		return
	}
	rec = rec.clone()
	rec.order, rec.machineName = s.draw(), s.hostRecord(h).machineName
	s.putMember(w, rec, s.core.ClockNs)
	d, _ := pendingSpawn(rec, s.lastReport.at(slot))
	s.schedule(h.place(), d)
}

// cancelSpawn cancels the order to start a rank, if its host has not accepted it.
func (s *State) cancelSpawn(w *world, rec *record) {
	if d, ok := pendingSpawn(rec, 0); ok {
		if h := s.hostOf(w, rec.rank); h != nil {
			s.cancel(h.place(), d.id)
		}
	}
}

// isAnyRunning reports whether a host runs any rank except some, which ascend.
func (s *State) isAnyRunning(w *world, except []uint32) bool {
	for rank, slot := range w.members.from(0) {
		if s.recs.at(slot).isRunning() {
			if _, found := slices.BinarySearch(except, rank); !found {
				return true
			}
		}
	}
	return false
}

// neverFits reports whether the hosts that are there could not run w even if they were idle.
func (s *State) neverFits(w *world) bool {
	if w.demand == nil {
		return false
	}
	return !s.fits(w, &w.demand.size, func(h *host) room { return h.size })
}
