package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// whyWaiting says in numbers why w has too few hosts; empty if it does not wait.
func (s *State) whyWaiting(w *world) string {
	if len(w.vacant) == 0 {
		return ""
	}
	asks, need := demandOf(w), len(w.vacant)
	onlyReserved := onlyReserved(w.rec.Spec)
	total, largest, obstacles := 0, uint32(0), map[obstacle]int{}
	fit, idle := map[string]int{}, map[string]int{} // places, by the value of the label `same`
	for _, h := range unsorted(nil, s.pool.hosts) {
		if !h.serves(w.rec.Team) || onlyReserved && !h.isReservedFor(w.rec) {
			continue
		}
		total++
		value, suits := asks.suits(h)
		if o := s.obstacleOf(h, w, asks, suits); o != noObstacle {
			obstacles[o]++
		} else if h.isReserved() {
			fit[value]++
		} else {
			fit[value] += asks.places(h.free)
		}
		largest = max(largest, h.rec.Spec.Slots)
		if suits && !h.isReserved() {
			idle[value] += asks.places(room{h.rec.Spec.Slots, uint32(len(h.rec.Spec.Devices))})
		}
	}
	room := most(fit)
	if value, ok := s.presentValue(w); ok {
		room = fit[value]
	}
	text := fmt.Sprintf("waits for %d of %d hosts", max(need-room, 1), need)
	switch {
	case w.rec.Spec.GetReservedOnly():
		text += fmt.Sprintf(" that are reserved for it: the pool has %d", total)
	case onlyReserved:
		text += fmt.Sprintf(" that run `muster host --world %s`: the pool has %d", w.rec.World, total)
	case total == 0:
		return text + ": the pool has none; run `muster host` on a machine"
	default:
		text += fmt.Sprintf(": %d in the pool", total)
	}
	for o, n := range sorted(obstacles) {
		text += fmt.Sprintf(", %d %s", n, asks.printObstacle(o))
	}
	if room >= need {
		text += "; those with room are kept for a world that has waited for longer"
	} else if most(fit) > room || len(fit) > 1 {
		text += "; those with room differ in " + asks.same
	}
	if most(idle) < need && !onlyReserved {
		text += "; even if all were idle they could not run it"
		if largest > 0 && largest < asks.slots {
			text += fmt.Sprintf(": create it with --procs-per-host %d", largest)
		}
	}
	return text
}

// most returns the greatest count; 0 if there is none.
func most(counts map[string]int) int {
	n := 0
	for _, count := range sorted(counts) {
		n = max(n, count)
	}
	return n
}

// obstacle is why a host cannot take a place of a world. From lacksLabel on, the rest is the index
// of the label that it lacks; after those that the world asks for comes `same`.
type obstacle int

const (
	noObstacle obstacle = iota
	isBusy
	hasFewSlots
	hasFewDevices
	isCordoned
	isDraining
	isLostHost
	isReservedHost
	lacksLabel
)

// obstacleOf returns why a host cannot take a place of w now.
func (s *State) obstacleOf(h *host, w *world, asks *demand, suits bool) obstacle {
	switch state := h.rec.Scheduling.GetState(); {
	case !s.hostRecord(h).isAlive():
		return isLostHost
	case h.isReserved() && !h.isReservedFor(w.rec):
		return isReservedHost
	case state == musterv1.Scheduling_STATE_CORDONED:
		return isCordoned
	case state == musterv1.Scheduling_STATE_DRAINING:
		return isDraining
	case !suits:
		i := slices.IndexFunc(asks.on, func(l *musterv1.Label) bool { return !hasLabels(h.labels, []*musterv1.Label{l}) })
		if i < 0 {
			i = len(asks.on)
		}
		return lacksLabel + obstacle(i)
	case h.size.slots < asks.slots:
		return hasFewSlots
	case h.size.devices < asks.devices:
		return hasFewDevices
	case asks.places(h.free) == 0:
		return isBusy
	}
	return noObstacle
}

// printObstacle describes hosts with an obstacle, after their number.
func (d *demand) printObstacle(o obstacle) string {
	switch o {
	case isLostHost:
		return "lost"
	case isReservedHost:
		return "reserved for other worlds"
	case isCordoned:
		return "cordoned"
	case isDraining:
		return "draining"
	case hasFewSlots:
		return "with fewer than " + plural(d.slots, "slot")
	case hasFewDevices:
		return "with fewer than " + plural(d.devices, "device")
	case isBusy:
		return "busy"
	}
	if i := int(o - lacksLabel); i < len(d.on) {
		return "without " + d.on[i].Key + "=" + d.on[i].Value
	}
	return "without " + d.same
}
