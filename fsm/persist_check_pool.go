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
	places, cohorts := 0, map[*cohort]int{}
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
		if h.closed != s.whyClosed(h) || h.cohort == nil || h.cohort != s.pool.cohorts[h.profile()] || h.isReserved() != (s.pool.reserved[number] == h) {
			return fmt.Errorf("host %d is not indexed by what it offers", number)
		}
		places += len(h.places)
		cohorts[h.cohort]++
	}
	for _, c := range unsorted(nil, s.pool.cohorts) {
		if c.hosts != cohorts[c] {
			return errors.New("a cohort has another number of hosts than it counts")
		}
	}
	for _, w := range s.worldsFrom("") {
		places -= w.places.Len()
	}
	if places != 0 {
		return fmt.Errorf("hosts have %d places more than worlds", places)
	}
	return nil
}

// checkRoom checks what a host has given away. After it has joined again with less to offer, it may
// have given more than it has.
func (s *State) checkRoom(h *host) error {
	used, devices := uint32(0), map[string]bool{}
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w == nil {
			return fmt.Errorf("it has a place of world %s, which does not exist", p.World)
		}
		if at, _ := w.places.Get(p.Place); at != p || p.Host != h.rec.Number {
			return fmt.Errorf("it has place %d of world %s, but that is with host %d", p.Place, p.World, at.GetHost())
		}
		from, to := ranksOf(w.rec.Spec, p.Place)
		if uint32(len(p.Devices)) != (to-from)*w.rec.Spec.GetExec().GetDevicesPerProc() {
			return fmt.Errorf("place %d of world %s has %d devices", p.Place, p.World, len(p.Devices))
		}
		used += to - from
		for _, device := range p.Devices {
			if devices[device] {
				return fmt.Errorf("device %q is given twice", device)
			}
			devices[device] = true
		}
	}
	open := s.recs.at(h.slot).isAlive() && h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && h.rec.Unwell == ""
	if used != h.used || open != (h.size.slots > 0) || open && h.free.slots != h.size.slots-min(used, h.size.slots) {
		return fmt.Errorf("it has %d slots in use, counted %d; %d of %d are free, open: %t", used, h.used, h.free.slots, h.size.slots, open)
	}
	return nil
}

// checkWaiting checks that w waits for hosts if and only if it wants some.
func (s *State) checkWaiting(w *world) error {
	var vacant []uint32
	if w.rec.Stop == 0 {
		vacant = s.vacantPlaces(w)
	}
	if !slices.Equal(vacant, w.vacant) || (len(vacant) > 0) != (w.demand != nil) {
		return fmt.Errorf("world %s wants hosts for places %v, but waits for %v", w.rec.World, vacant, w.vacant)
	}
	return nil
}
