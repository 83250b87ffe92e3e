package fsm

import (
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// These rules put the places of a world on hosts, and start its ranks there. The records of places
// are the only ones that say which host runs a rank.

// everyPlace lists all places that a world can have. Worlds share it, since all that wait for their
// first hosts have the same vacant places. It never changes.
var everyPlace = func() (all [maxPlaces]uint32) {
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}()

// hostOf returns the host that has a rank of w; nil if its place is vacant.
func (s *State) hostOf(w *world, rank uint32) *host {
	p, ok := w.places.Get(placeOf(w.rec, rank))
	if !ok {
		return nil
	}
	return s.hostAt(p.Host)
}

// stillFits reports whether the host of a place has what the place needs. An agent that joins again
// may offer less than before, or have other labels.
func (s *State) stillFits(w *world, p *musterv1.PlaceRecord) bool {
	h, asks := s.hostAt(p.Host), DemandOf(w.rec)
	value, suits := asks.suits(h)
	common := value
	if asks.Same != "" {
		w.places.Scan(func(_ uint32, other *musterv1.PlaceRecord) bool { // until the first other host
			common, _ = asks.suits(s.hostAt(other.Host))
			return other.Host == p.Host
		})
	}
	left, each := h.offered().Minus(h.used).Minus(h.survivorRoom()), asks.Each
	isOverfull := left.Slots < 0 || left.MilliCPUs < 0 && each.MilliCPUs > 0 || left.Memory < 0 && each.Memory > 0
	return suits && value == common && !isOverfull && h.admits(w.rec) && !h.withholds(p) && !LacksUser(w.rec, p.Host)
}

// withholds reports whether the host no longer offers a device of one of its places.
func (h *host) withholds(p *musterv1.PlaceRecord) bool {
	return slices.ContainsFunc(p.Devices, func(device string) bool { return !h.offersDevice(device) })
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

// leaveUnfit takes back those of some places that no longer fit and have not begun.
func (s *State) leaveUnfit(places []*musterv1.PlaceRecord) {
	for _, p := range places {
		if w := s.worlds[p.World]; !s.stillFits(w, p) {
			s.takeBack(w, p)
		}
	}
}

// vacantPlaces returns the places of w that want a host: those with a rank that is not started. A
// world without a program only gets hosts that are reserved for it.
func (s *State) vacantPlaces(w *world) []uint32 {
	places := PlacesOf(w.rec)
	most := int(places)
	if w.rec.Spec.GetExec() == nil {
		most = min(most, w.reserved.Len())
	}
	if w.places.Len() == most || w.isLive() { // a visit of all ranks may take long
		return nil
	}
	if w.places.Len()+w.members.len() == 0 && most <= maxPlaces {
		return everyPlace[:most:most]
	}
	vacant := everyPlace[:0:0]
	for p := uint32(0); p < places && len(vacant) < most; p++ {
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
	from, to := RanksOf(w.rec, place)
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
	if w.mayBePending() {
		s.setCondition(w, musterv1.Status_STATUS_PENDING, "waits for hosts")
	}
}

func (w *world) mayBePending() bool {
	return isStarting(w.rec.Condition) && w.rec.Spec.GetExec() != nil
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
	from, to := RanksOf(w.rec, place)
	rec := &musterv1.PlaceRecord{World: w.rec.World, Place: place, Host: h.rec.Number}
	asks := DemandOf(w.rec)
	if n := int64(to-from) * asks.EachOn(h.rec.Spec).GPUs; n > 0 {
		rec.Devices = h.freeDevices()[:n]
	}
	s.beforePlacesChange(w)
	s.withdraw(h)
	s.linkPlace(w, rec, h)
	s.offer(h)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Place{Place: rec}})
}

// beforePlacesChange records the usage of the places that w has had, and lets the scheduler and the
// world's time follow the change.
func (s *State) beforePlacesChange(w *world) {
	if s.follows(LeaderSchedules) {
		s.charge(w)
		s.worldChanged(w)
		s.touch(w)
	}
}

func comparePlaces(a, b *musterv1.PlaceRecord) int {
	if c := strings.Compare(a.World, b.World); c != 0 {
		return c
	}
	return int(a.Place) - int(b.Place)
}

// linkPlace adds a place to the indexes of its world and its host.
func (s *State) linkPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	room := roomOfPlace(w.rec, rec)
	w.places.Set(rec.Place, rec)
	i, _ := slices.BinarySearchFunc(h.places, rec, comparePlaces)
	h.places = slices.Insert(h.places, i, rec)
	h.used = h.used.Plus(room)
	s.hold(w, room)
}

// vacate takes a place from its host.
func (s *State) vacate(w *world, rec *musterv1.PlaceRecord) {
	h := s.hostAt(rec.Host)
	room := roomOfPlace(w.rec, rec)
	s.beforePlacesChange(w)
	s.withdraw(h)
	w.places.Delete(rec.Place)
	if i, found := slices.BinarySearchFunc(h.places, rec, comparePlaces); found {
		h.places = slices.Delete(slices.Clone(h.places), i, i+1)
	}
	h.used = h.used.Minus(room)
	s.hold(w, room.Times(-1))
	s.noteLeaver(w, rec, h)
	s.offer(h)
	s.entry.digest.dropped("place", rec)
	s.entry.effects.Vacated = append(s.entry.effects.Vacated, Vacated{w.rec.Generation, s.hostRecord(h).ref()})
	s.endStrays(w, rec, h)
	s.forgetLater(h)
}

// assignRanks assigns the ranks of a place that are to be started, and returns them. A living
// process that joined by itself keeps its rank.
func (s *State) assignRanks(w *world, place uint32) (assigned []uint32) {
	from, to := RanksOf(w.rec, place)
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
	if w.rec.Spec == nil || w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 || w.rec.AwaitsRoles {
		return
	}
	places := PlacesOf(w.rec)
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
		s.schedulePlace(w, rec)
		return true
	})
}

// schedulePlace orders a host to start the ranks of a place, unless that was done.
func (s *State) schedulePlace(w *world, p *musterv1.PlaceRecord) {
	var host *record
	orders := make([]pendingOrder, 0, mostChosen)
	for rank, to := RanksOf(w.rec, p.Place); rank < to; rank++ {
		slot, ok := w.members.at(rank)
		if !ok {
			continue
		}
		rec := s.recs.at(slot)
		if rec.assigned() != musterv1.Assignment_STATE_ASSIGNED || rec.order != 0 {
			continue
		}
		if host == nil {
			host = s.hostRecord(s.hostAt(p.Host))
		}
		rec = rec.clone()
		rec.order, rec.machineName = s.draw(), host.machineName
		s.putMember(w, rec, s.core.ClockNs)
		d, _ := pendingSpawn(rec, s.core.ClockNs)
		orders = append(orders, d)
	}
	if host != nil {
		s.schedule(host.seat(), orders...)
	}
}

// cancelSpawn cancels the order to start a rank, if its host has not accepted it.
func (s *State) cancelSpawn(w *world, rec *record) {
	if d, ok := pendingSpawn(rec, 0); ok {
		if h := s.hostOf(w, rec.rank); h != nil {
			s.cancel(h.seat(), d.id)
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
