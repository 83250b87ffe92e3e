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
	count := func(h *host, hosts int, own bool) {
		total += hosts
		value, suits := asks.suits(h)
		if o := asks.obstacleOf(h, suits, own); o != noObstacle {
			obstacles[o] += hosts
		} else if own {
			fit[value] += hosts
		} else {
			fit[value] += hosts * asks.places(h.free)
		}
		largest = max(largest, h.offered().slots)
		if suits && !h.isReserved() {
			idle[value] += hosts * asks.places(h.offered())
		}
	}
	for h, hosts := range s.pool.samples {
		if h.serves(w.rec.Team) && !onlyReserved {
			count(h, hosts, false)
		}
	}
	for _, h := range w.reserved.Values() {
		if count(h, 1, true); !onlyReserved {
			count(h, -1, false) // its cohort has counted it for other worlds
		}
	}
	places := most(fit)
	if value, ok := s.presentValue(w); ok {
		places = fit[value]
	}
	text := fmt.Sprintf("waits for %d of %d hosts", max(need-places, 1), need)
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
		if n > 0 {
			text += fmt.Sprintf(", %d %s", n, asks.printObstacle(o))
		}
	}
	if places >= need {
		text += "; those with room are kept for a world that has waited for longer"
	} else if most(fit) > places || len(fit) > 1 {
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
	for _, count := range unsorted(nil, counts) {
		n = max(n, count)
	}
	return n
}

// obstacle is why a host cannot take a place of a world. From lacksFeature and from lacksLabel on,
// the rest is the index of what it lacks; after the labels that the world asks for comes `same`.
type obstacle int

const (
	noObstacle obstacle = iota
	isBusy
	hasFewSlots
	hasFewDevices
	isCordoned
	isDraining
	isSetAside
	isLostHost
	isReservedHost
	lacksFeature
	lacksLabel = lacksFeature + maxFeatures
)

// whyClosed returns why a host takes no place of any world.
func (s *State) whyClosed(h *host) obstacle {
	switch state := h.rec.Scheduling.GetState(); {
	case !s.hostRecord(h).isAlive():
		return isLostHost
	case state == musterv1.Scheduling_STATE_UNSPECIFIED && h.rec.Unwell != "":
		return isSetAside
	case state == musterv1.Scheduling_STATE_UNSPECIFIED:
		return noObstacle
	case state == musterv1.Scheduling_STATE_DRAINING:
		return isDraining
	}
	return isCordoned
}

// obstacleOf returns why a host cannot take a place now. own means: reserved for this world.
func (d *demand) obstacleOf(h *host, suits, own bool) obstacle {
	switch {
	case h.closed != isLostHost && h.isReserved() && !own:
		return isReservedHost
	case h.closed != noObstacle:
		return h.closed
	case slices.ContainsFunc(d.needs, h.lacks):
		return lacksFeature + obstacle(slices.IndexFunc(d.needs, h.lacks))
	case !suits:
		i := slices.IndexFunc(d.on, func(l *musterv1.Label) bool { return !hasLabels(h.labels, []*musterv1.Label{l}) })
		if i < 0 {
			i = len(d.on)
		}
		return lacksLabel + obstacle(i)
	case h.size.slots < d.slots:
		return hasFewSlots
	case h.size.devices < d.devices:
		return hasFewDevices
	case d.places(h.free) == 0:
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
	case isSetAside:
		return "set aside (`muster hosts` says why)"
	case hasFewSlots:
		return "with fewer than " + plural(d.slots, "slot")
	case hasFewDevices:
		return "with fewer than " + plural(d.devices, "device")
	case isBusy:
		return "busy"
	}
	if o < lacksLabel {
		return "whose agent lacks the feature " + d.needs[o-lacksFeature] + " (a newer one may have it)"
	}
	if i := int(o - lacksLabel); i < len(d.on) {
		return "without " + d.on[i].Key + "=" + d.on[i].Value
	}
	return "without " + d.same
}
