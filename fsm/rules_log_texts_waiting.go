package fsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file builds the text that explains in numbers why a world has too few hosts:
//
//	waits for 1 of 2 hosts; the pool has 3 hosts: 1 busy, 1 with fewer than 4 slots
//
// The text reaches the digest, so its wording and its numbers are part of the rules, and a change
// needs a gate. Two rules store the text. pendingNote puts it in the answer to the request that
// creates a world. evictUnstarted puts it in the reason and the events of a world whose start
// timeout has passed. The views Explain and Pending show the same text.
//
// whyWaiting takes three steps:
//
//  1. needOfWaiting decides what to count: the vacant places, or single ranks if the scheduler may
//     still divide the world.
//  2. takeCensus visits the hosts that the world could have. A host either has room for some
//     places, or it has an obstacle. obstacleOf returns the first obstacle that applies.
//  3. If enough places fit, the text is only WaitsForTurn. Otherwise it has the number that is
//     missing, the number of hosts, and the remarks of describeCensus.
//
// For a world that names hosts, the text lists those instead (describeNamedHosts).
//
// Rules of version 1 have no WaitsForTurn. They remark that the room is kept for an older world.
//
// Other rules share three parts of this file, which therefore decide more than texts: whyClosed,
// demand and hasLabels take part in the placement of worlds.
//
// See hosts_waiting.txt, hosts_kept.txt, hosts_schedule.txt and hosts_features.txt in testdata.

// WaitsForTurn is the whole explanation for a world that waits although there is room. Only the
// scheduler has the reason.
const WaitsForTurn = "waits for its turn"

// whyWaiting returns why w has too few hosts, as the rest of a sentence that begins with "it". The
// result is empty if w does not wait.
func (s *State) whyWaiting(w *world) string {
	if len(w.vacant) == 0 {
		return ""
	}
	if !MayAskForHosts(w.rec) {
		return describeDeferral(w.rec.Deferral)
	}
	need := s.needOfWaiting(w)
	named, namedHasObstacle := s.describeNamedHosts(w, need.asks)
	if namedHasObstacle && len(RequiredHosts(w.rec)) > 0 {
		return "waits for the hosts that it names: " + named
	}
	c := s.takeCensus(w, need)

	// All hosts of a world have one value of the label `same`. Any value will do until it has a host.
	available := greatestCount(c.placesNow)
	if value, ok := s.presentSameValue(w); ok {
		available = c.placesNow[value]
	}
	if available >= need.places && s.follows(LeaderSchedules) {
		return WaitsForTurn
	}

	text := s.printShortage(need, max(need.places-available, 1))
	remarks := s.describeCensus(w, need, c, available)
	switch {
	case len(need.asks.only) > 0:
		text += "; it may only use " + named
		if _, advice, hasAdvice := strings.Cut(remarks, "; "); hasAdvice && c.hosts > 0 { // named has the counts
			text += "; " + advice
		}
		return text
	case w.rec.Spec.GetReservedOnly():
		return text + fmt.Sprintf(" that are reserved for it: the pool has %d", c.hosts) + remarks
	case OnlyReserved(w.rec.Spec): // it has no program
		return text + fmt.Sprintf(" that run `muster host --world %s`: the pool has %d", w.rec.World, c.hosts) + remarks
	case c.hosts == 0:
		return text + ": the pool has " + s.reworded("none", "no host") + "; run `muster host` on a machine"
	case !s.follows(textsSpeakOfJobs):
		return text + fmt.Sprintf(": %d in the pool", c.hosts) + remarks
	}
	if counts, hasCounts := strings.CutPrefix(remarks, ", "); hasCounts {
		remarks = ": " + counts
	}
	return text + "; the pool has " + plural(uint32(c.hosts), "host") + remarks
}

// printShortage returns the beginning of the text, for a world that lacks some of its places.
func (s *State) printShortage(need waitingNeed, missing int) string {
	hosts, room := "hosts", s.reworded("hosts", "room")
	if need.asks.wholeHosts {
		hosts, room = "whole hosts", "whole hosts"
	}
	if !need.inRanks {
		return fmt.Sprintf("waits for %d of %d %s", missing, need.places, hosts)
	}
	return fmt.Sprintf("waits for %s for %d of %d ranks", room, missing, need.places)
}

// waitingNeed is the room that a waiting world lacks, in places of equal size.
type waitingNeed struct {
	asks   *demand // for each place
	places int
	// inRanks is true if each rank counts as a place of its own.
	inRanks bool
	// A host counts for at most this many places: a host of the pool, and a host that is reserved
	// for the world.
	perPoolHost, perOwnHost int
}

// needOfWaiting returns the room that w lacks. w must have a vacant place.
func (s *State) needOfWaiting(w *world) waitingNeed {
	need := waitingNeed{asks: demandOf(w), places: len(w.vacant), perPoolHost: maxPerHost, perOwnHost: 1}
	need.asks.tellsStopped = s.follows(hostsAreRemembered)
	if !s.follows(LeaderSchedules) {
		return need
	}
	lacksAllPlaces := len(w.vacant) == int(PlacesOf(w.rec))
	isDivisible := w.rec.ProcsPerHostChosen && w.rec.Spec.GetExec() != nil && Size(w.rec.Spec) > 1
	switch {
	case lacksAllPlaces && isDivisible: // the scheduler may choose places of any size
		need.inRanks = true
		need.asks.ranks = 1
		need.places = int(Size(w.rec.Spec))
		need.perOwnHost = maxPerHost
	case !MayShareHosts(w.rec): // the places may be unequal; the first vacant place stands for all
		from, to := RanksOf(w.rec, w.vacant[0])
		need.asks.ranks = int(to - from)
		need.perPoolHost = 1
	}
	return need
}

// demand is what a place of a world asks of its host.
type demand struct {
	Demand
	ranks     int  // in the place
	inDevices bool // the spec asks for devices, not for GPUs; only older texts depend on this
	// tellsStopped is true if a host that has left does not count as lost.
	tellsStopped bool
}

// demandOf returns the demand of the largest place of w.
func demandOf(w *world) *demand {
	spec := w.rec.Spec
	return &demand{
		Demand:    DemandOf(w.rec),
		ranks:     int(max(min(spec.GetProcsPerHost(), Size(spec)), 1)),
		inDevices: spec.GetExec().GetDevicesPerProc() > 0,
	}
}

// placesIn returns how many places fit in some room of a host.
func (d *demand) placesIn(h *host, room Room) int { return d.ranksIn(h, room) / d.ranks }

// census counts the hosts that a waiting world could have, and the places that fit on them.
type census struct {
	hosts     int
	mostSlots int64            // the most slots that one host has for the world
	obstacles map[obstacle]int // the number of hosts with each obstacle
	// The places that fit now, and those that would fit if the hosts of the pool were idle. The key
	// is the value of the label `same`, or empty if the world names no such label.
	placesNow, placesIfIdle map[string]int
	// usable has the number of hosts that suit the world and are not excluded, by their slots for it.
	usable map[int64]int
}

// takeCensus counts the hosts that serve the team of w, or only its reserved hosts if w takes no
// others. To be fast in a large pool, it counts whole host classes. It then corrects the counts for
// the single hosts that w must treat differently from their classes.
func (s *State) takeCensus(w *world, need waitingNeed) census {
	c := census{obstacles: map[obstacle]int{}, placesNow: map[string]int{}, placesIfIdle: map[string]int{}}
	c.usable = map[int64]int{}
	usesPool := !OnlyReserved(w.rec.Spec)
	asks := *need.asks
	asks.avoided = nil // those hosts are counted with their classes, and excluded below
	need.asks = &asks
	for sample, hosts := range s.hostsToCount(w) {
		if sample.serves(w.rec.Team) && usesPool {
			c.addHosts(need, sample, hosts, false)
		}
	}
	for _, h := range w.reserved.Values() {
		if !asks.AllowsHost(h.name) {
			continue
		}
		c.addHosts(need, h, +1, true)
		if usesPool {
			c.addHosts(need, h, -1, false) // its class has counted it as reserved for other worlds
		}
	}
	c.excludeHosts(need, s.hostsWithoutUser(w), lacksUnixUser)
	c.excludeHosts(need, s.hostsWithoutPath(w), lacksPath)
	c.excludeHosts(need, s.hostsAvoidedByName(w), isAvoided)
	c.delayHosts(need, s.lateHostsOf(w))
	if s.follows(remarksSkipUnusableHosts) {
		c.forgetUnusableHosts()
	}
	return c
}

// forgetUnusableHosts removes what unsuitable and excluded hosts have left in c, apart from their
// obstacles.
func (c *census) forgetUnusableHosts() {
	c.mostSlots = 0
	for slots, hosts := range sorted(c.usable) {
		if hosts > 0 {
			c.mostSlots = slots
		}
	}
	for value, places := range sorted(c.placesNow) {
		if places == 0 {
			delete(c.placesNow, value)
		}
	}
}

// addHosts counts n hosts like h. A negative n undoes an earlier count. own is true if the hosts
// count as reserved for the waiting world.
func (c *census) addHosts(need waitingNeed, h *host, n int, own bool) {
	asks := need.asks
	value, suits := asks.suits(h)
	c.hosts += n
	c.mostSlots = max(c.mostSlots, asks.slotsOf(h))
	if suits && (own || !h.isReserved()) {
		c.usable[asks.slotsOf(h)] += n
	}
	switch o := asks.obstacleOf(h, suits, own); {
	case o != noObstacle:
		c.obstacles[o] += n
	case own:
		c.placesNow[value] += n * min(asks.placesIn(h, h.free), need.perOwnHost)
	default:
		c.placesNow[value] += n * min(asks.placesIn(h, h.free), need.perPoolHost)
		if asks.placesIn(h, h.size) < asks.placesIn(h, h.offered()) { // more would fit with all its GPUs
			c.obstacles[hasGPUsOut] += n
		}
	}
	if suits && !h.isReserved() {
		c.placesIfIdle[value] += n * min(asks.placesIn(h, h.offered()), need.perPoolHost)
	}
}

// excludeHosts takes back the room of hosts that were counted already, and gives them an obstacle.
func (c *census) excludeHosts(need waitingNeed, hosts []*host, o obstacle) {
	for _, h := range hosts {
		c.addHosts(need, h, -1, h.isReserved())
		c.hosts++
		c.obstacles[o]++
	}
}

// delayHosts is excludeHosts for late hosts, which still count as able to run the world once idle.
func (c *census) delayHosts(need waitingNeed, hosts []*host) {
	ifIdle := maps.Clone(c.placesIfIdle)
	c.excludeHosts(need, hosts, isLate)
	c.placesIfIdle = ifIdle
}

// describeCensus returns the remarks that follow the number of hosts. available is the number of
// places that w could get now.
func (s *State) describeCensus(w *world, need waitingNeed, c census, available int) (text string) {
	for o, hosts := range sorted(c.obstacles) {
		if hosts > 0 {
			text += fmt.Sprintf(", %d %s", hosts, s.printObstacle(need.asks, o))
		}
	}
	fitsIfIdle := greatestCount(c.placesIfIdle) >= need.places
	allHaveSomeRoom := len(c.obstacles) == 0 && len(c.placesNow) == 1
	if allHaveSomeRoom && fitsIfIdle && s.follows(LeaderSchedules) {
		text += ", partly busy"
	}
	switch {
	case available >= need.places: // only under the rules of version 1
		text += "; those with room are kept for a world that has waited for longer"
	case greatestCount(c.placesNow) > available || len(c.placesNow) > 1:
		text += "; those with room differ in " + need.asks.Same
	}
	if !fitsIfIdle && !OnlyReserved(w.rec.Spec) {
		text += "; even if all were idle they could not run it"
		if c.mostSlots > 0 && c.mostSlots < int64(need.asks.ranks) {
			text += fmt.Sprintf(": %s --procs-per-host %d", s.reworded("create it with", "give"), c.mostSlots)
		}
	}
	return text
}

// greatestCount returns the greatest value of a map; 0 if the map is empty.
func greatestCount(counts map[string]int) int {
	n := 0
	for _, count := range unsorted(nil, counts) {
		n = max(n, count)
	}
	return n
}

// obstacle is the reason why a host cannot take a place of a world. The text lists obstacles in the
// order of their values, so this order is part of the rules.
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
	isSetAside // the host is unwell
	isLostHost
	isStoppedHost
	isReservedHost // for other worlds
	lacksUnixUser
	lacksPath
	isAvoided // by its name
	isLate
	// lacksFeature+i is the obstacle of a host that lacks the feature Demand.Needs[i]. The range is
	// larger than maxFeatures, since the options of a world add features to those that it names.
	lacksFeature
	// lacksLabel+i is the obstacle of a host that lacks the label Demand.On[i]. The value after the
	// last of these labels stands for the label `same`.
	lacksLabel = lacksFeature + 2*maxFeatures
)

// whyClosed returns why a host takes no place of any world; noObstacle if the host is open. The
// store keeps the result in host.closed.
func (s *State) whyClosed(h *host) obstacle {
	switch state := h.rec.Scheduling.GetState(); {
	case !s.hostRecord(h).isAlive():
		return isLostHost
	case state == musterv1.Scheduling_STATE_DRAINING:
		return isDraining
	case state != musterv1.Scheduling_STATE_UNSPECIFIED:
		return isCordoned
	case h.rec.Unwell != "":
		return isSetAside
	}
	return noObstacle
}

// obstacleOf returns the first reason why a host cannot take a place now. suits is the result of
// d.suits, and own is true if the host is reserved for this world.
func (d *demand) obstacleOf(h *host, suits, own bool) obstacle {
	need := d.Each.Times(d.ranks)
	switch {
	case h.hasLeft && d.tellsStopped:
		return isStoppedHost
	case h.closed == isLostHost:
		return isLostHost
	case h.isReserved() && !own:
		return isReservedHost
	case h.closed != noObstacle:
		return h.closed
	case slices.ContainsFunc(d.Needs, h.lacks):
		return lacksFeature + obstacle(slices.IndexFunc(d.Needs, h.lacks))
	case !suits:
		return lacksLabel + obstacle(d.firstMissingLabel(h))
	case d.slotsOf(h) < need.Slots:
		return hasFewSlots
	case d.placesIn(h, h.size) == 0 && d.placesIn(h, h.offered()) > 0: // a place would fit with all its GPUs
		return hasGPUsOut
	case h.size.GPUs < need.GPUs:
		return hasFewDevices
	case h.size.MilliCPUs < need.MilliCPUs:
		return hasFewCPUs
	case h.size.Memory < need.Memory:
		return hasLittleMemory
	case d.placesIn(h, h.free) == 0:
		return isBusy
	}
	return noObstacle
}

// firstMissingLabel returns the index of the first label in d.On that a host lacks; len(d.On) if
// the host has them all.
func (d *demand) firstMissingLabel(h *host) int {
	for i := range d.On {
		if !hasLabels(h.labels, d.On[i:i+1]) {
			return i
		}
	}
	return len(d.On)
}

// hasLabels reports whether have, which is sorted by key, contains all of want.
func hasLabels(have, want []*musterv1.Label) bool {
	compareKey := func(l *musterv1.Label, key string) int { return strings.Compare(l.Key, key) }
	for _, l := range want {
		i, found := slices.BinarySearchFunc(have, l.Key, compareKey)
		if !found || have[i].Value != l.Value {
			return false
		}
	}
	return true
}

// printObstacle returns the words that follow the number of hosts with an obstacle.
func (s *State) printObstacle(d *demand, o obstacle) string {
	need := d.Each.Times(d.ranks)
	switch o {
	case isLostHost:
		return "lost"
	case isStoppedHost:
		return "down"
	case isReservedHost:
		return s.jobText("reserved for other worlds")
	case isCordoned:
		return "cordoned"
	case isDraining:
		return "draining"
	case isSetAside:
		return "set aside (`muster hosts` says why)"
	case hasFewSlots:
		return "with fewer than " + plural(uint32(need.Slots), "slot")
	case hasFewDevices:
		return s.printTooFewGPUs(d, uint32(need.GPUs))
	case hasGPUsOut:
		return "with GPUs out (`muster hosts` says why)"
	case hasFewCPUs:
		return "with fewer than " + PrintCPUs(need.MilliCPUs)
	case hasLittleMemory:
		return "with less than " + PrintMemory(need.Memory) + " of memory"
	case isBusy:
		return "busy"
	case lacksPath:
		if slices.Contains(d.Needs, featureImage) && s.follows(waitsNameImages) {
			return "that could not start it in its image"
		}
		return "without its program or directory"
	case isAvoided:
		return "that it avoids"
	case isLate:
		return "just started, and not ready for it"
	case lacksUnixUser:
		return "without its Unix user"
	}
	if o < lacksLabel {
		feature := d.Needs[o-lacksFeature]
		if feature == featureUnprivileged {
			return "whose agent is old, or runs programs as root (it needs --user, or the owner a Unix user)"
		}
		if feature == featureImage && s.follows(waitsNameImages) {
			return "that cannot run images (`muster hosts` says why)"
		}
		return "whose agent lacks the feature " + feature + " (a newer one may have it)"
	}
	if i := int(o - lacksLabel); i < len(d.On) {
		return "without " + d.On[i].Key + "=" + d.On[i].Value
	}
	return "without " + d.Same
}

// printTooFewGPUs describes hosts with fewer than n GPUs.
func (s *State) printTooFewGPUs(d *demand, n uint32) string {
	switch {
	case d.inDevices && !s.follows(textsSpeakOfJobs):
		return "with fewer than " + plural(n, "device")
	case n == 1:
		return "without a GPU"
	}
	return "with fewer than " + plural(n, "GPU")
}
