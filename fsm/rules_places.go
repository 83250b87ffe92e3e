package fsm

import (
	"slices"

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

// beforePlacesChange records the usage of the places that w has had, and lets the scheduler and the
// world's time follow the change.
func (s *State) beforePlacesChange(w *world) {
	if s.follows(LeaderSchedules) {
		s.charge(w)
		s.worldChanged(w)
		s.touch(w)
	}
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
