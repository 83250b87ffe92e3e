package fsm

import (
	"errors"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// checkHosts checks every host: its indexes, its room, and that no slot or device is given twice.
func (s *State) checkHosts() error {
	if n := s.pool.members.members.len(); n != len(s.pool.hosts) || n != len(s.pool.byName) || n != len(s.pool.byKey) {
		return fmt.Errorf("there are %d hosts, but %d records, %d names and %d keys", n, len(s.pool.hosts), len(s.pool.byName), len(s.pool.byKey))
	}
	places, classes := 0, map[*hostClass]int{}
	for number, h := range sorted(s.pool.hosts) {
		slot, member := s.lookup(h.seat())
		if member == nil || slot != h.slot || h.rec.Number != number || s.pool.byName[member.machine()] != h || s.pool.byKey[member.key()] != h {
			return fmt.Errorf("host %d is not indexed by its name and key, or is no member", number)
		}
		if err := s.checkHostRecord(h.rec); err != nil {
			return fmt.Errorf("host %d: %w", number, err)
		}
		if err := s.checkRoom(h); err != nil {
			return fmt.Errorf("host %d: %w", number, err)
		}
		if h.closed != s.whyClosed(h) || h.allowance != s.allowanceOf(h) || h.class == nil || h.class != s.pool.classes[h.profile()] ||
			h.isReserved() != (s.pool.reserved[number] == h) {
			return fmt.Errorf("host %d is not indexed by what it offers", number)
		}
		places += len(h.places)
		classes[h.class]++
	}
	for _, c := range unsorted(nil, s.pool.classes) {
		if c.hosts != classes[c] {
			return errors.New("a host class has another number of hosts than it counts")
		}
	}
	held := map[string]Holding{}
	for _, w := range s.worldsFrom("") {
		places -= w.places.Len()
		for _, p := range w.places.Values() {
			held[w.rec.Team] = held[w.rec.Team].With(w.rec, roomOfPlace(w.rec, p))
		}
	}
	for _, team := range append(unsortedKeys(held), unsortedKeys(s.held)...) {
		if held[team] != s.held[team] {
			return errors.New("a team holds other room than its worlds")
		}
	}
	if places != 0 {
		return fmt.Errorf("hosts have %d places more than worlds", places)
	}
	return nil
}

// checkRoom checks what a host has given away. After it has joined again with less to offer, it may
// have given more than it has.
func (s *State) checkRoom(h *host) error {
	used, devices := Room{}, map[string]bool{}
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w == nil {
			return fmt.Errorf("it has a place of world %s, which does not exist", p.World)
		}
		if at, _ := w.places.Get(p.Place); at != p || p.Host != h.rec.Number {
			return fmt.Errorf("it has place %d of world %s, but that is with host %d", p.Place, p.World, at.GetHost())
		}
		from, to := RanksOf(w.rec, p.Place)
		n, ranks := int64(len(p.Devices)), int64(to-from)
		if n != ranks*roomOfRank(w.rec.Spec).GPUs && (n != ranks || !w.rec.SlotGpus || namesGPUs(w.rec.Spec)) {
			return fmt.Errorf("place %d of world %s has %d devices", p.Place, p.World, len(p.Devices))
		}
		used = used.Plus(roomOfPlace(w.rec, p))
		for _, device := range p.Devices {
			if devices[device] {
				return fmt.Errorf("device %q is given twice", device)
			}
			devices[device] = true
		}
	}
	open := s.recs.at(h.slot).isAlive() && h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && h.rec.Unwell == ""
	if used != h.used || open != (h.size.Slots > 0) || open && h.free.Slots != max(h.size.Slots-used.Slots-h.survivorRoom().Slots, 0) {
		return fmt.Errorf("it has %d slots in use, counted %d; %d of %d are free, open: %t",
			used.Slots, h.used.Slots, h.free.Slots, h.size.Slots, open)
	}
	return nil
}

// checkWaiting checks that w waits for hosts if and only if it wants some.
func (s *State) checkWaiting(w *world) error {
	var vacant []uint32
	if w.rec.Stop == 0 {
		vacant = s.vacantPlaces(w)
	}
	if !slices.Equal(vacant, w.vacant) || (len(vacant) > 0 && !s.follows(LeaderSchedules)) != (w.demand != nil) {
		return fmt.Errorf("world %s wants hosts for places %v, but waits for %v", w.rec.World, vacant, w.vacant)
	}
	if w.rec.Gang != 0 && (w.places.Len() > 0 || w.rec.Spec.GetExec() == nil) {
		return fmt.Errorf("world %s is in a gang, but has hosts or no program", w.rec.World)
	}
	return nil
}
