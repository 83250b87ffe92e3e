package fsm

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Under the rules of version 1 there is no scheduler: Apply itself decides which waiting world gets
// which hosts. This file stays for old logs, and for clusters in an upgrade. Its results must not
// change.
//
// Whenever a waiting world may have come to fit, fillPlaces makes a pass over the waiting worlds,
// by priority and then by age. tryToPlace takes these steps for each:
//
//  1. The world gives up its hosts if only another value of its label `same` has room for it.
//  2. If the state chose its procs per host, and no hosts could run those, the state chooses again.
//  3. The world gets hosts if it fits. A world with a program gets all that it lacks, or none. A
//     world without a program gets the hosts that are reserved for it, as they come.
//  4. If it still waits, it takes the hosts of later worlds that are partly placed, if that helps.
//  5. If it still waits, it becomes Pending, unless it has been Live or has no program.
//
// Smaller worlds may overtake a world that does not fit, until it has waited for reserve-after.
// From then on the hosts that it could use are kept for it (overdueDemandBefore). Kept hosts are
// not reserved hosts: a host is reserved if its own spec names the worlds that it runs.
//
// A pass must be short, although thousands of worlds may wait. So the state maintains how many
// places of each demand fit in the pool (countedDemand), and searches for hosts only if that number
// suffices. A pass that has searched too long in vain resumes in a later entry.
//
// Scripts: hosts_waiting.txt, hosts_kept.txt, hosts_per_host.txt, upgrade_scheduler.txt.

// A pass over the waiting worlds.

// fillPlaces makes a pass from the first waiting world on, if any may have come to fit. It does
// nothing under later rules.
func (s *State) fillPlaces() {
	grown := s.pool.grown
	s.pool.grown = false
	if !grown || s.follows(LeaderSchedules) {
		return
	}
	resumeAt := s.placeWaitingFrom(0)
	// If an earlier pass is unfinished too, it keeps its position, and a whole pass follows it.
	// Otherwise a pool that changes all the time would starve the last worlds.
	unfinished := s.byGeneration[s.core.PlaceFrom]
	s.core.PlaceAgain = resumeAt != 0 && unfinished != nil && len(unfinished.vacant) > 0
	if !s.core.PlaceAgain {
		s.postponePlacement(resumeAt)
	}
}

// resumePlacement continues an unfinished pass. If the pass ends, and the pool has changed during
// it, the next fillPlaces begins another one.
func (s *State) resumePlacement() {
	resumeAt := s.placeWaitingFrom(s.core.PlaceFrom)
	s.postponePlacement(resumeAt)
	if resumeAt == 0 && s.core.PlaceAgain {
		s.pool.grown = true
	}
}

// postponePlacement stores the generation of the world at which a later entry resumes the pass.
// Generation 0 means that the pass is complete.
func (s *State) postponePlacement(generation uint64) {
	s.core.PlaceFrom = generation
	if generation != 0 {
		s.reportTimer(Timer{Kind: TimerPlacement, ID: generation})
	}
}

// maxClassesSearched bounds the host classes that one pass visits in vain. Searches fail while
// hosts are kept for another world, and for worlds that no number of procs per host would let run.
const maxClassesSearched = 2_000

// version1Pass is the progress of one pass over the waiting worlds.
type version1Pass struct {
	// searched counts the host classes that the pass has visited in vain.
	searched int
	// missed has, for each demand, the fewest places for which a search has found too few hosts.
	missed map[*countedDemand]int
	// partlyPlaced and partlyPlacedRanks are the results of partlyPlacedWorlds when the pass began.
	// The pass assumes that each of those ranks would make room for one place at most.
	partlyPlaced      []*world
	partlyPlacedRanks int
}

func (p *version1Pass) maySearch() bool { return p.searched < maxClassesSearched }

// placeWaitingFrom makes a pass that begins at the world of a generation. If no such world waits,
// it begins at the first. It returns the generation of the first world for which it could no longer
// search; 0 if the pass is complete.
func (s *State) placeWaitingFrom(generation uint64) (resumeAt uint64) {
	if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return 0
	}
	queue := s.pool.queue[:0] // a copy, since worlds leave the list during the pass
	s.pool.waiting.Scan(func(w *world) bool {
		queue = append(queue, w)
		return true
	})
	s.pool.queue = queue
	defer clear(queue)

	pass := version1Pass{missed: map[*countedDemand]int{}}
	pass.partlyPlaced, pass.partlyPlacedRanks = partlyPlacedWorlds(queue)
	first := max(slices.Index(queue, s.byGeneration[generation]), 0)
	for _, w := range queue[first:] {
		// resumeAt must not depend on isBlocked, since a loaded state does not take that shortcut.
		if !pass.maySearch() && resumeAt == 0 {
			resumeAt = w.rec.Generation
		}
		if !w.isBlocked(pass.partlyPlacedRanks) {
			s.tryToPlace(w, &pass)
		}
	}
	return resumeAt
}

// isBlocked reports whether tryToPlace would surely leave w as it is, even if morePlaces further
// places fitted in the pool. It is only a shortcut, and the state is the same without it. It reads
// no field of a record, since thousands of worlds may wait.
func (w *world) isBlocked(morePlaces int) bool {
	isUnchanged := w.queued == w.rec // since the last tryToPlace
	if !isUnchanged || w.places.Len() > 0 || w.reserved.Len() > 0 {
		return false
	}
	return w.demand != nil && len(w.vacant) > w.demand.free.most+morePlaces
}

// tryToPlace takes the five steps from the top of this file for one waiting world. A pass that has
// searched too long skips step 2. It also skips step 3, except for a world that has just begun to
// wait.
func (s *State) tryToPlace(w *world, pass *version1Pass) {
	maySearch := pass.maySearch()
	s.abandonLabelValue(w)
	if maySearch {
		pass.searched += s.reviseProcsPerHost(w)
	}
	isNew := w.demand == nil
	fewest := pass.missed[w.demand]
	if fewest > 0 && len(w.vacant) >= fewest && w.reserved.Len() == 0 {
		return // a search has failed for a world with the same demand that needed no more places
	}
	s.countDemandFor(w) // every world that waits has counts, also in a state that was loaded
	mayChoose := maySearch || isNew
	if mayChoose && s.mayFit(w) {
		if hosts := s.chooseHosts(w); len(hosts) > 0 {
			s.fillVacantPlaces(w, hosts)
		} else if !isNew {
			pass.searched += len(s.pool.classes)
			pass.missed[w.demand] = len(w.vacant)
		}
	}
	if len(w.vacant) > 0 {
		s.placeOnHostsOfLater(w, pass)
	}
	if len(w.vacant) > 0 {
		s.beginPending(w)
		if !w.rec.ProcsPerHostChosen { // otherwise each pass must take step 2, so there is no shortcut
			w.queued = w.rec
		}
	}
}

// Taking hosts back from waiting worlds.

// abandonLabelValue takes the hosts back from a world that has not started, if too few hosts with
// their value of the label `same` have room. Some value must have room for all its places.
func (s *State) abandonLabelValue(w *world) {
	if !w.isPartlyPlaced() || w.rec.Spec.GetSame() == "" {
		return
	}
	s.countDemandFor(w)
	if !s.mayFit(w) && w.demand.free.most >= int(PlacesOf(w.rec)) && !s.isAnyRunning(w, nil) {
		s.takeBackAllPlaces(w)
	}
}

// isPartlyPlaced reports whether a waiting world has a program and some hosts, but no supervised
// member yet.
func (w *world) isPartlyPlaced() bool {
	return w.places.Len() > 0 && w.supervised == 0 && w.rec.Spec.GetExec() != nil
}

// partlyPlacedWorlds returns the waiting worlds that are partly placed, the last one first.
// It also returns how many ranks their places have together.
func partlyPlacedWorlds(waiting []*world) (worlds []*world, ranks int) {
	for _, w := range slices.Backward(waiting) {
		if w.isPartlyPlaced() {
			worlds = append(worlds, w)
			ranks += w.places.Len() * int(w.rec.Spec.ProcsPerHost)
		}
	}
	return worlds, ranks
}

// placeOnHostsOfLater places w on hosts that it takes from later, partly placed worlds. Otherwise
// two worlds that each have some hosts could wait for each other for ever.
func (s *State) placeOnHostsOfLater(w *world, pass *version1Pass) {
	couldFit := w.reserved.Len() > 0 || len(w.vacant) <= w.demand.free.most+pass.partlyPlacedRanks
	if !couldFit {
		return
	}
	taken := s.takeHostsFromLater(w, pass.partlyPlaced)
	if !taken {
		return
	}
	if hosts := s.chooseHosts(w); len(hosts) > 0 {
		s.fillVacantPlaces(w, hosts)
	}
}

// takeHostsFromLater takes the hosts back from partly placed worlds that come after w and run
// nothing, one world at a time, until w fits. It takes none if all of them would not suffice. It
// reports whether it has taken any.
func (s *State) takeHostsFromLater(w *world, partlyPlaced []*world) (taken bool) {
	keepsHosts := func(other *world) bool { return !compareWaiting(w, other) || s.isAnyRunning(other, nil) }
	later := slices.DeleteFunc(slices.Clone(partlyPlaced), keepsHosts)
	if len(later) == 0 || !s.fitsWithout(later, w) {
		return false
	}
	for _, other := range later {
		if s.mayFit(w) {
			break
		}
		taken = true
		s.takeBackAllPlaces(other)
	}
	return taken
}

// takeBackAllPlaces takes the hosts back from a world that runs nothing.
func (s *State) takeBackAllPlaces(w *world) {
	for _, p := range w.places.Values() {
		s.takeBackPlace(w, p)
	}
}

// Whether a world fits.

// mayFit reports whether the free room suffices for w. Hosts that are kept for another world count
// too, so chooseHosts can still fail.
func (s *State) mayFit(w *world) bool {
	return s.fitsInCounts(w, &w.demand.free, func(h *host) Room { return h.free })
}

// neverFits reports whether the present hosts could not run w even if they were idle. It returns
// false while w has no counts.
func (s *State) neverFits(w *world) bool {
	if w.demand == nil {
		return false
	}
	return !s.fitsInCounts(w, &w.demand.size, func(h *host) Room { return h.size })
}

// fitsWithout reports whether w would fit if some other worlds had no hosts.
func (s *State) fitsWithout(others []*world, w *world) bool {
	free := w.demand.free.clone()
	rooms := map[uint32]Room{} // the free room without those worlds, by number of the host
	roomOf := func(h *host) Room { return cmp.Or(rooms[h.rec.Number], h.free) }
	for _, other := range others {
		for _, p := range other.places.Values() {
			h := s.hostAt(p.Host)
			if h.size.Slots == 0 {
				continue // a closed host gains no room
			}
			before := roomOf(h)
			after := before.Plus(roomOfPlace(other.rec, p))
			rooms[p.Host] = after
			if value, ok := w.demand.suits(h); ok && !h.isReserved() {
				free.add(value, w.demand.placesIn(h, after)-w.demand.placesIn(h, before))
			}
		}
	}
	return s.fitsInCounts(w, &free, roomOf)
}

// fitsInCounts reports whether w fits. unreserved counts the places that fit in the hosts that are
// not reserved, and roomOf returns the room of a host that is reserved for w.
func (s *State) fitsInCounts(w *world, unreserved *placeCounts, roomOf func(*host) Room) bool {
	// Most worlds need only the greatest count, and thousands of them may wait.
	mayTakeAnyValue := w.places.Len() == 0 || w.rec.Spec.GetSame() == ""
	if mayTakeAnyValue && w.reserved.Len() == 0 {
		return unreserved.most >= len(w.vacant) && !OnlyReserved(w.rec.Spec)
	}
	_, ok := s.labelValueFor(w, unreserved, roomOf)
	return ok
}

// labelValueFor returns a value of the label `same` whose hosts have room for w. A world that has
// hosts must keep their value. Any other gets the value with the least room that suffices, and of
// several such values the first in sorted order. The arguments are those of fitsInCounts.
func (s *State) labelValueFor(w *world, unreserved *placeCounts, roomOf func(*host) Room) (best string, ok bool) {
	need := len(w.vacant)
	if w.rec.Spec.GetExec() == nil {
		need = 1 // the world takes its hosts as they come
	}
	counts := s.placesByLabelValue(w, unreserved, roomOf)
	present, isBound := s.presentSameValue(w)
	least := 0
	for _, value := range unsortedKeys(counts) {
		n := counts[value]
		isAllowed := !isBound || value == present
		if !isAllowed || n < need {
			continue
		}
		winsTie := n == least && value < best
		if !ok || n < least || winsTie {
			best, least, ok = value, n, true
		}
	}
	return best, ok
}

// placesByLabelValue returns how many places w could get for each value of the label `same`. A host
// that is reserved for w takes one of its places at most. The caller must not change the result.
func (s *State) placesByLabelValue(w *world, unreserved *placeCounts, roomOf func(*host) Room) map[string]int {
	counts := unreserved.byValue
	if OnlyReserved(w.rec.Spec) {
		counts = nil
	}
	if w.reserved.Len() == 0 {
		return counts
	}
	counts = maps.Clone(counts)
	if counts == nil {
		counts = map[string]int{}
	}
	asks := demandOf(w)
	w.reserved.Scan(func(_ string, h *host) bool {
		if value, suits := asks.suits(h); suits && asks.placesIn(h, roomOf(h)) > 0 && !s.hasPlaceOf(h, w) {
			counts[value]++
		}
		return true
	})
	return counts
}

// Choosing hosts.

// chooseHosts returns a host for each vacant place of w, or none if there are too few. Hosts that
// are reserved for w come first. A world without a program gets only those, however few they are.
func (s *State) chooseHosts(w *world) []*host {
	need := len(w.vacant)
	asks := demandOf(w)
	overdue := s.overdueDemandBefore(w)
	free := &w.demand.free
	if overdue != nil {
		free = s.countPlacesNotKept(overdue, asks)
	}
	value, ok := s.labelValueFor(w, free, func(h *host) Room { return h.free })
	if !ok {
		return nil
	}
	var chosen []*host
	w.reserved.Scan(func(_ string, h *host) bool {
		if asks.fitsWithLabelValue(h, value) && !s.hasPlaceOf(h, w) {
			chosen = append(chosen, h)
		}
		return len(chosen) < need
	})
	if w.rec.Spec.GetExec() == nil {
		return chosen
	}
	if len(chosen) < need && !w.rec.Spec.GetReservedOnly() {
		chosen = append(chosen, s.chooseOpenHosts(asks, overdue, value, need-len(chosen))...)
	}
	if len(chosen) < need {
		return nil
	}
	return chosen
}

// chooseOpenHosts returns a host for each of up to need places, the fullest hosts first. It omits
// those that are reserved, or kept for the overdue demand. A host takes several places only if
// there are too few hosts.
func (s *State) chooseOpenHosts(asks, overdue *demand, value string, need int) []*host {
	var hosts []*host
	smallest := &host{free: Room{Slots: int64(asks.ranks)}} // a key for the search: slots for one place
	s.pool.open.Ascend(smallest, func(h *host) bool {
		if asks.fitsWithLabelValue(h, value) && !overdue.couldUse(h) {
			hosts = append(hosts, h)
		}
		return len(hosts) < need
	})
	lacking := need - len(hosts)
	var chosen []*host
	for _, h := range hosts {
		extra := min(lacking, asks.placesIn(h, h.free)-1)
		lacking -= extra
		chosen = append(chosen, slices.Repeat([]*host{h}, 1+extra)...)
	}
	return chosen
}

// fitsWithLabelValue reports whether a host can take a place now, and has a given value of the
// label `same`.
func (d *demand) fitsWithLabelValue(h *host, value string) bool {
	ofHost, suits := d.suits(h)
	return suits && ofHost == value && d.placesIn(h, h.free) > 0
}

// overdueDemandBefore returns the demand of the first world ahead of w that has waited for
// reserve-after and that the pool could run; nil if there is none. The hosts that this world could
// use are kept for it, since a large world could otherwise wait for ever.
func (s *State) overdueDemandBefore(w *world) (overdue *demand) {
	s.pool.waiting.Scan(func(ahead *world) bool {
		if ahead == w {
			return false
		}
		if ahead.demand == nil || s.core.ClockNs-ahead.rec.AttemptSinceNs < s.core.Settings.GetReserveAfterNs() {
			return true
		}
		if OnlyReserved(ahead.rec.Spec) || s.neverFits(ahead) {
			return true // kept hosts would not help this world
		}
		overdue = ahead.demand.demand
		return false
	})
	return overdue
}

// couldUse reports whether a host could take a place if it were idle. A nil demand uses no host.
func (d *demand) couldUse(h *host) bool {
	if d == nil {
		return false
	}
	_, ok := d.suits(h)
	return ok && d.placesIn(h, h.size) > 0
}

// countPlacesNotKept counts the places of the demand asks that fit in the hosts that are neither
// reserved nor kept for the overdue demand.
func (s *State) countPlacesNotKept(overdue, asks *demand) *placeCounts {
	free := newPlaceCounts()
	for h, hosts := range s.pool.samples {
		if value, ok := asks.suits(h); ok && !h.isReserved() && !overdue.couldUse(h) {
			free.add(value, hosts*asks.placesIn(h, h.free))
		}
	}
	return &free
}

// Choosing the procs per host.

// reviseProcsPerHost chooses the procs per host of w again, if the request left them open and the
// present hosts could never run w. It returns how many host classes it has visited.
func (s *State) reviseProcsPerHost(w *world) (visited int) {
	hasHostsOrMembers := w.places.Len() > 0 || w.supervised > 0
	if !w.rec.ProcsPerHostChosen || hasHostsOrMembers || !s.neverFits(w) {
		return 0
	}
	if n := s.chooseProcsPerHost(w.rec.Spec, w.rec.Team); n != w.rec.Spec.ProcsPerHost {
		s.endWait(w)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.ProcsPerHost = n })
		s.updateWaiting(w)
	}
	return len(s.pool.classes)
}

// labelledRoom is some room of a host, and the host's value of the label `same`.
type labelledRoom struct {
	value string
	room  Room
}

// chooseProcsPerHost returns the greatest number of procs per host with which a world fits now. If
// there is none, it tries the same with idle hosts. Failing that, it settles for a number with
// which one place fits on an idle host.
func (s *State) chooseProcsPerHost(spec *musterv1.WorldSpec, team string) uint32 {
	ranks, _ := wantedSize(spec)
	highest := max(min(maxChosenPerHost, ranks), 1)
	if OnlyReserved(spec) {
		return highest
	}
	now, idle := map[labelledRoom]int{}, map[labelledRoom]int{} // how many hosts have each room
	asks := DemandOf(&musterv1.WorldRecord{Spec: spec, Team: team})
	for h, hosts := range s.pool.samples {
		if value, ok := asks.suits(h); ok && !h.isReserved() {
			now[labelledRoom{value, h.free}] += hosts
			idle[labelledRoom{value, h.size}] += hosts
		}
	}
	if perHost, ok := greatestProcsPerHost(now, asks.Each, ranks, highest); ok {
		return perHost
	}
	if perHost, ok := greatestProcsPerHost(idle, asks.Each, ranks, highest); ok {
		return perHost
	}
	if perHost, ok := greatestProcsPerHost(idle, asks.Each, 1, highest); ok { // one rank needs one place
		return perHost
	}
	return highest
}

// greatestProcsPerHost returns the greatest size of a place, up to highest, with which hosts of one
// label value have enough places for some ranks. each is the room of one rank.
func greatestProcsPerHost(hosts map[labelledRoom]int, each Room, ranks, highest uint32) (perHost uint32, ok bool) {
	for perHost = highest; perHost > 0; perHost-- {
		places := map[string]int{}
		for _, kind := range unsortedKeys(hosts) {
			places[kind.value] += hosts[kind] * (kind.room.Fit(each) / int(perHost))
		}
		need := int((ranks + perHost - 1) / perHost)
		if greatestCount(places) >= need {
			return perHost, true
		}
	}
	return 0, false
}

// The counts of places that fit.

// countedDemand is a demand with the number of its places that fit in the pool. All waiting worlds
// with the same demand share one, and each change of a host updates it.
type countedDemand struct {
	*demand

	worlds int // how many wait with this demand
	// free counts the places that the hosts could take now, and size those that they could take if
	// they were idle. Reserved hosts do not count.
	free, size placeCounts
}

// countDemandFor gives w the counts of its demand, unless w has them or later rules apply. The
// first world with a demand costs a visit of every host class.
func (s *State) countDemandFor(w *world) {
	if w.demand != nil || s.follows(LeaderSchedules) {
		return
	}
	asks := demandOf(w)
	i := slices.IndexFunc(s.pool.demands, func(d *countedDemand) bool { return d.equal(asks) })
	if i < 0 {
		i = len(s.pool.demands)
		counted := &countedDemand{demand: asks, free: newPlaceCounts(), size: newPlaceCounts()}
		for h, hosts := range s.pool.samples {
			if !h.isReserved() {
				counted.addHosts(h, hosts)
			}
		}
		s.pool.demands = append(s.pool.demands, counted)
	}
	w.demand = s.pool.demands[i]
	w.demand.worlds++
}

// equal reports whether two demands can share their counts.
func (d *demand) equal(other *demand) bool {
	if d.ranks != other.ranks || d.Each != other.Each || d.Same != other.Same || d.Team != other.Team {
		return false
	}
	isSameLabel := func(a, b *musterv1.Label) bool { return a.Key == b.Key && a.Value == b.Value }
	return slices.Equal(d.Needs, other.Needs) && slices.EqualFunc(d.On, other.On, isSameLabel)
}

// addHosts adds the places of n hosts like h to the counts. A negative n removes them.
func (d *countedDemand) addHosts(h *host, n int) {
	if value, ok := d.suits(h); ok {
		d.free.add(value, n*d.placesIn(h, h.free))
		d.size.add(value, n*d.placesIn(h, h.size))
	}
}

// dropDemand undoes countDemandFor, if w has counts. The counts go with the last world that uses
// them.
func (s *State) dropDemand(w *world) {
	if w.demand == nil {
		return
	}
	s.pool.grown = true // hosts may have been kept for w
	w.demand.worlds--
	if w.demand.worlds == 0 {
		s.pool.demands = slices.DeleteFunc(s.pool.demands, func(d *countedDemand) bool { return d == w.demand })
	}
	w.demand = nil
}

// placeCounts has a number of places for each value of the label `same`, and the greatest of those
// numbers. A demand without that label has only the empty value.
type placeCounts struct {
	byValue         map[string]int // has no counts of 0, so that it stays small
	valuesWithCount map[int]int    // how many values have each count
	most            int
}

func newPlaceCounts() placeCounts {
	return placeCounts{byValue: map[string]int{}, valuesWithCount: map[int]int{}}
}

func (t *placeCounts) clone() placeCounts {
	return placeCounts{byValue: maps.Clone(t.byValue), valuesWithCount: maps.Clone(t.valuesWithCount), most: t.most}
}

// add adds n, which may be negative, to the count of a value.
func (t *placeCounts) add(value string, n int) {
	if n == 0 {
		return
	}
	before := t.byValue[value]
	after := before + n
	t.valuesWithCount[before]--
	if t.valuesWithCount[before] <= 0 {
		delete(t.valuesWithCount, before)
	}
	if after == 0 {
		delete(t.byValue, value)
	} else {
		t.byValue[value] = after
		t.valuesWithCount[after]++
	}
	// If the greatest count has shrunk, search downwards. The search cannot pass the new count, so
	// it takes at most -n steps.
	t.most = max(t.most, after)
	for t.most > 0 && t.valuesWithCount[t.most] == 0 {
		t.most--
	}
}

// The settings of version 1, and the upgrade.

// version1Settings returns the settings that a cluster of version 1 has without flags.
func version1Settings() *musterv1.Settings {
	settings := DefaultSettings()
	settings.UnrequestedDevices = ""
	settings.MinRunNs, settings.PreemptWaitNs = 0, 0
	return settings
}

// leaveVersion1 hands a state that followed version 1 to the scheduler. Worlds keep their hosts and
// their turn, and their time and usage count from now. The settings min-run and preempt-wait get
// their defaults, and unrequested-devices stays as it was.
func (s *State) leaveVersion1() {
	settings := proto.CloneOf(s.core.Settings)
	defaults := DefaultSettings()
	settings.MinRunNs, settings.PreemptWaitNs = defaults.MinRunNs, defaults.PreemptWaitNs
	s.core.Settings = settings
	s.core.PlaceFrom, s.core.PlaceAgain = 0, false
	s.pool.demands = nil
	for _, w := range s.worldsFrom("") {
		w.demand, w.queued = nil, nil
		if w.places.Len() > 0 {
			s.chargeUsage(w)
			s.trackRunTime(w)
		}
	}
}

// seedNewSettings takes the settings that version 1 lacked from the flags of the leader, as a new
// cluster does. unrequested-devices stays, since its default would take GPUs away from programs.
func (s *State) seedNewSettings(flags *musterv1.Settings) {
	if !s.follows(upgradeSeedsSettings) || ValidateSettings(flags) != nil {
		return
	}
	settings := proto.CloneOf(s.core.Settings)
	settings.MinRunNs, settings.PreemptWaitNs = flags.MinRunNs, flags.PreemptWaitNs
	settings.Topology = flags.Topology
	settings.UploadLimitBytes, settings.UploadSpaceBytes = flags.UploadLimitBytes, flags.UploadSpaceBytes
	settings.NotifyAllow = flags.NotifyAllow
	s.core.Settings = settings
}
