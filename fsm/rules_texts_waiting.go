package fsm

import (
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// demand is what a place of a world asks of its host.
type demand struct {
	Demand
	ranks     int
	inDevices bool // the world has asked for devices, not for GPUs
}

func demandOf(w *world) *demand {
	return &demand{DemandOf(w.rec), int(max(min(w.rec.Spec.GetProcsPerHost(), Size(w.rec.Spec)), 1)), w.rec.Spec.GetExec().GetDevicesPerProc() > 0}
}

// places returns how many places fit in some room of a host.
func (d *demand) places(h *host, r Room) int { return d.ranksIn(h, r) / d.ranks }

// census counts the hosts that a waiting world could have, in places.
type census struct {
	hosts     int
	largest   int64 // the most slots of any
	obstacles map[obstacle]int
	fit, idle map[string]int // now, and if all were idle, by the value of the label `same`
}

// takeCensus counts at most perHost places for a host of the pool, and perOwn for one that is
// reserved for w.
func (s *State) takeCensus(w *world, asks *demand, perHost, perOwn int) census {
	c := census{obstacles: map[obstacle]int{}, fit: map[string]int{}, idle: map[string]int{}}
	count := func(h *host, hosts int, own bool) {
		c.hosts += hosts
		value, suits := asks.suits(h)
		if o := asks.obstacleOf(h, suits, own); o != noObstacle {
			c.obstacles[o] += hosts
		} else if own {
			c.fit[value] += hosts * min(asks.places(h, h.free), perOwn)
		} else {
			c.fit[value] += hosts * min(asks.places(h, h.free), perHost)
			if asks.places(h, h.size) < asks.places(h, h.offered()) {
				c.obstacles[hasGPUsOut] += hosts
			}
		}
		c.largest = max(c.largest, asks.slotsOf(h))
		if suits && !h.isReserved() {
			c.idle[value] += hosts * min(asks.places(h, h.offered()), perHost)
		}
	}
	usesPool := !OnlyReserved(w.rec.Spec)
	for h, hosts := range s.pool.samples {
		if h.serves(w.rec.Team) && usesPool {
			count(h, hosts, false)
		}
	}
	for _, h := range w.reserved.Values() {
		if count(h, 1, true); usesPool {
			count(h, -1, false) // its host class has counted it for other worlds
		}
	}
	exclude := func(hosts []*host, o obstacle) {
		for _, h := range hosts {
			count(h, -1, h.isReserved())
			c.hosts++
			c.obstacles[o]++
		}
	}
	exclude(s.hostsWithoutUser(w), lacksUnixUser)
	exclude(s.hostsWithoutPath(w), lacksPath)
	return c
}

// WaitsForTurn is all that the state can say of a world for which there is room.
const WaitsForTurn = "waits for its turn"

// whyWaiting says in numbers why w has too few hosts; empty if it does not wait. Only the scheduler
// knows why a world waits although there is room.
func (s *State) whyWaiting(w *world) string {
	if len(w.vacant) == 0 {
		return ""
	}
	asks, need, perHost, perOwn := demandOf(w), len(w.vacant), maxPerHost, 1
	onlyReserved, format := OnlyReserved(w.rec.Spec), "waits for %d of %d hosts"
	switch whole := need == int(PlacesOf(w.rec)); {
	case !s.follows(LeaderSchedules):
	case w.rec.ProcsPerHostChosen && whole && w.rec.Spec.GetExec() != nil && Size(w.rec.Spec) > 1:
		asks.ranks, need, perOwn, format = 1, int(Size(w.rec.Spec)), maxPerHost, "waits for hosts for %d of %d ranks"
	case !MayShareHosts(w.rec):
		from, to := RanksOf(w.rec, w.vacant[0])
		asks.ranks, perHost = int(to-from), 1
	}
	c := s.takeCensus(w, asks, perHost, perOwn)
	places := most(c.fit)
	if value, ok := s.presentValue(w); ok {
		places = c.fit[value]
	}
	text := fmt.Sprintf(format, max(need-places, 1), need)
	switch {
	case places >= need && s.follows(LeaderSchedules):
		return WaitsForTurn
	case w.rec.Spec.GetReservedOnly():
		text += fmt.Sprintf(" that are reserved for it: the pool has %d", c.hosts)
	case onlyReserved:
		text += fmt.Sprintf(" that run `muster host --world %s`: the pool has %d", w.rec.World, c.hosts)
	case c.hosts == 0:
		return text + ": the pool has none; run `muster host` on a machine"
	default:
		text += fmt.Sprintf(": %d in the pool", c.hosts)
	}
	for o, n := range sorted(c.obstacles) {
		if n > 0 {
			text += fmt.Sprintf(", %d %s", n, asks.printObstacle(o))
		}
	}
	if len(c.obstacles) == 0 && len(c.fit) == 1 && most(c.idle) >= need && s.follows(LeaderSchedules) {
		text += ", partly busy"
	}
	if places >= need {
		text += "; those with room are kept for a world that has waited for longer"
	} else if most(c.fit) > places || len(c.fit) > 1 {
		text += "; those with room differ in " + asks.Same
	}
	if most(c.idle) < need && !onlyReserved {
		text += "; even if all were idle they could not run it"
		if c.largest > 0 && c.largest < int64(asks.ranks) {
			text += fmt.Sprintf(": create it with --procs-per-host %d", c.largest)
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
	hasGPUsOut
	hasFewCPUs
	hasLittleMemory
	isCordoned
	isDraining
	isSetAside
	isLostHost
	isReservedHost
	lacksUnixUser
	lacksPath
	lacksFeature
	lacksLabel = lacksFeature + 2*maxFeatures // its settings add some to those that a world names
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
	switch need := d.Each.Times(d.ranks); {
	case h.closed != isLostHost && h.isReserved() && !own:
		return isReservedHost
	case h.closed != noObstacle:
		return h.closed
	case slices.ContainsFunc(d.Needs, h.lacks):
		return lacksFeature + obstacle(slices.IndexFunc(d.Needs, h.lacks))
	case !suits:
		i := slices.IndexFunc(d.On, func(l *musterv1.Label) bool { return !hasLabels(h.labels, []*musterv1.Label{l}) })
		if i < 0 {
			i = len(d.On)
		}
		return lacksLabel + obstacle(i)
	case d.slotsOf(h) < need.Slots:
		return hasFewSlots
	case d.places(h, h.size) == 0 && d.places(h, h.offered()) > 0:
		return hasGPUsOut
	case h.size.GPUs < need.GPUs:
		return hasFewDevices
	case h.size.MilliCPUs < need.MilliCPUs:
		return hasFewCPUs
	case h.size.Memory < need.Memory:
		return hasLittleMemory
	case d.places(h, h.free) == 0:
		return isBusy
	}
	return noObstacle
}

// printObstacle describes hosts with an obstacle, after their number.
func (d *demand) printObstacle(o obstacle) string {
	switch need := d.Each.Times(d.ranks); o {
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
		return "with fewer than " + plural(uint32(need.Slots), "slot")
	case hasFewDevices:
		return d.printGPUs(uint32(need.GPUs))
	case hasGPUsOut:
		return "with GPUs out (`muster hosts` says why)"
	case hasFewCPUs:
		return "with fewer than " + PrintCPUs(need.MilliCPUs)
	case hasLittleMemory:
		return "with less than " + PrintMemory(need.Memory) + " of memory"
	case isBusy:
		return "busy"
	case lacksPath:
		return "without its program or directory"
	case lacksUnixUser:
		return "without its Unix user"
	}
	if o < lacksLabel && d.Needs[o-lacksFeature] == featureUnprivileged {
		return "whose agent is old, or runs programs as root (it needs --user, or the owner a Unix user)"
	}
	if o < lacksLabel {
		return "whose agent lacks the feature " + d.Needs[o-lacksFeature] + " (a newer one may have it)"
	}
	if i := int(o - lacksLabel); i < len(d.On) {
		return "without " + d.On[i].Key + "=" + d.On[i].Value
	}
	return "without " + d.Same
}

func (d *demand) printGPUs(n uint32) string {
	switch {
	case d.inDevices:
		return "with fewer than " + plural(n, "device")
	case n == 1:
		return "without a GPU"
	}
	return "with fewer than " + plural(n, "GPU")
}

// hasLabels reports whether have, which is sorted by key, contains all of want.
func hasLabels(have, want []*musterv1.Label) bool {
	for _, l := range want {
		i, found := slices.BinarySearchFunc(have, l.Key, func(h *musterv1.Label, key string) int { return strings.Compare(h.Key, key) })
		if !found || have[i].Value != l.Value {
			return false
		}
	}
	return true
}
