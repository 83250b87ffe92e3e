package fsm

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Under rules of version 1 the state decides by itself which waiting world gets which hosts. The
// files v1_*.go stay for old logs, and for clusters in an upgrade. Their results must not change.

// maxSearched bounds the host classes that one pass over the waiting worlds visits in vain. That
// happens while hosts are kept for another world, and for worlds that no procs per host would let
// run.
const maxSearched = 2_000

// fillPlaces gives hosts to the waiting worlds that fit now, in their order. A world with a program
// gets all its hosts at once, or none.
func (s *State) fillPlaces() {
	grown := s.pool.grown
	if s.pool.grown = false; !grown || s.follows(LeaderSchedules) {
		return
	}
	rest := s.placeFrom(0)
	// An unfinished pass keeps its turn, or a pool that changes all the time would starve the last
	// worlds.
	unfinished := s.byGeneration[s.core.PlaceFrom]
	if s.core.PlaceAgain = rest != 0 && unfinished != nil && len(unfinished.vacant) > 0; !s.core.PlaceAgain {
		s.postponePlacement(rest)
	}
}

// resumePlacement continues an unfinished pass.
func (s *State) resumePlacement() {
	s.postponePlacement(s.placeFrom(s.core.PlaceFrom))
	s.pool.grown = s.pool.grown || s.core.PlaceFrom == 0 && s.core.PlaceAgain
}

// postponePlacement leaves the waiting worlds from a generation on to a later entry; none for 0.
func (s *State) postponePlacement(generation uint64) {
	if s.core.PlaceFrom = generation; generation != 0 {
		s.timer(Timer{Kind: TimerPlacement, ID: generation})
	}
}

// placeFrom passes over the waiting worlds, from the one with a generation or from the first. If it
// has searched for too long, it returns the generation of the world at which it must resume.
func (s *State) placeFrom(generation uint64) (rest uint64) {
	if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return 0
	}
	searched, missed := 0, map[*countedDemand]int{} // the fewest places for which a search found too few hosts
	queue := s.pool.queue[:0]                       // a copy, since worlds leave the list
	s.pool.waiting.Scan(func(w *world) bool { queue = append(queue, w); return true })
	s.pool.queue = queue
	defer clear(queue)
	holders, held := holdersOf(queue)
	for _, w := range queue[max(slices.Index(queue, s.byGeneration[generation]), 0):] {
		maySearch := searched < maxSearched
		if !maySearch && rest == 0 { // before the shortcut, which a loaded state does not take
			rest = w.rec.Generation
		}
		if w.isBlocked(held) {
			continue
		}
		s.leaveValue(w)
		if maySearch {
			searched += s.chooseAgain(w)
		}
		isNew, fewest := w.demand == nil, missed[w.demand]
		if fewest > 0 && len(w.vacant) >= fewest && w.reserved.Len() == 0 {
			continue
		}
		s.countDemandFor(w) // every world that waits has counts, also in a state that was loaded
		if (maySearch || isNew) && s.mayFit(w) {
			if hosts := s.choose(w); len(hosts) > 0 {
				s.fill(w, hosts)
			} else if !isNew {
				searched += len(s.pool.classes)
				missed[w.demand] = len(w.vacant)
			}
		}
		if len(w.vacant) > 0 && (w.reserved.Len() > 0 || len(w.vacant) <= w.demand.free.most+held) && s.makeWay(w, holders) {
			if hosts := s.choose(w); len(hosts) > 0 {
				s.fill(w, hosts)
			}
		}
		if len(w.vacant) > 0 {
			s.beginPending(w)
			if !w.rec.ProcsPerHostChosen {
				w.queued = w.rec
			}
		}
	}
	return rest
}

// isBlocked reports whether w surely keeps waiting as it is, even if it got more places. It reads
// no record, since thousands of worlds may wait. The state is the same without this shortcut.
func (w *world) isBlocked(more int) bool {
	return w.queued == w.rec && w.places.Len() == 0 && w.reserved.Len() == 0 && w.demand != nil && len(w.vacant) > w.demand.free.most+more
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
	rooms := map[uint32]Room{} // without those worlds, by number of the host
	roomOf := func(h *host) Room { return cmp.Or(rooms[h.rec.Number], h.free) }
	for _, v := range others {
		for _, p := range v.places.Values() {
			h := s.hostAt(p.Host)
			if h.size.Slots == 0 {
				continue
			}
			before := roomOf(h)
			now := before.Plus(roomOfPlace(v.rec, p))
			rooms[p.Host] = now
			if value, ok := w.demand.suits(h); ok && !h.isReserved() {
				free.add(value, w.demand.places(h, now)-w.demand.places(h, before))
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
	if !s.mayFit(w) && w.demand.free.most >= int(PlacesOf(w.rec)) && !s.isAnyRunning(w, nil) {
		s.leaveHosts(w)
	}
}

// mayFit reports whether there is room for w, hosts that are kept for another world included.
func (s *State) mayFit(w *world) bool {
	return s.fits(w, &w.demand.free, func(h *host) Room { return h.free })
}

// fits reports whether w fits, given how many places fit in the hosts that are not reserved.
func (s *State) fits(w *world, unreserved *tally, of func(*host) Room) bool {
	if w.reserved.Len() == 0 && (w.places.Len() == 0 || w.rec.Spec.GetSame() == "") { // most worlds, and there may be thousands
		return unreserved.most >= len(w.vacant) && !OnlyReserved(w.rec.Spec)
	}
	_, ok := s.valueFor(w, unreserved, of)
	return ok
}

// valueFor returns the value of the label `same` under which w fits. That is the one of the hosts
// that it has, if any. Otherwise it prefers the one with the least room, and of these the first.
func (s *State) valueFor(w *world, unreserved *tally, of func(*host) Room) (value string, ok bool) {
	need := len(w.vacant)
	if w.rec.Spec.GetExec() == nil {
		need = 1
	}
	counts := unreserved.of
	if OnlyReserved(w.rec.Spec) {
		counts = nil
	}
	if w.reserved.Len() > 0 {
		counts = maps.Clone(counts)
		if counts == nil {
			counts = map[string]int{}
		}
		asks := demandOf(w)
		w.reserved.Scan(func(_ string, h *host) bool {
			if v, suits := asks.suits(h); suits && asks.places(h, of(h)) > 0 && !s.hasPlaceOf(h, w) {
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

// choose returns a host for each vacant place of w; none if there are too few. Hosts that are
// reserved for w come first. A host takes several places only if there are not enough hosts.
func (s *State) choose(w *world) []*host {
	need, asks, partial := len(w.vacant), demandOf(w), w.rec.Spec.GetExec() == nil
	kept, free := s.keptFor(w), &w.demand.free
	if kept != nil {
		free = s.countBeside(kept, asks)
	}
	value, ok := s.valueFor(w, free, func(h *host) Room { return h.free })
	if !ok {
		return nil
	}
	var chosen []*host
	w.reserved.Scan(func(_ string, h *host) bool {
		if v, ok := asks.suits(h); ok && v == value && asks.places(h, h.free) > 0 && !s.hasPlaceOf(h, w) {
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

// chooseOpen returns up to need hosts that are not reserved; some several times if there are fewer.
func (s *State) chooseOpen(asks, kept *demand, value string, need int) []*host {
	var hosts []*host
	s.pool.open.Ascend(&host{free: Room{Slots: int64(asks.ranks)}}, func(h *host) bool {
		if v, ok := asks.suits(h); ok && v == value && asks.places(h, h.free) > 0 && !kept.couldUse(h) {
			hosts = append(hosts, h)
		}
		return len(hosts) < need
	})
	left := need - len(hosts)
	var chosen []*host
	for _, h := range hosts {
		more := min(left, asks.places(h, h.free)-1)
		left -= more
		chosen = append(chosen, slices.Repeat([]*host{h}, 1+more)...)
	}
	return chosen
}

// countBeside returns how many places fit in the hosts that are neither reserved nor kept.
func (s *State) countBeside(kept, asks *demand) *tally {
	free := newTally()
	for h, hosts := range s.pool.samples {
		if value, ok := asks.suits(h); ok && !h.isReserved() && !kept.couldUse(h) {
			free.add(value, hosts*asks.places(h, h.free))
		}
	}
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
		if OnlyReserved(first.rec.Spec) || s.neverFits(first) {
			return true
		}
		kept = first.demand.demand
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
	return ok && d.places(h, h.size) > 0
}

// neverFits reports whether the hosts that are there could not run w even if they were idle.
func (s *State) neverFits(w *world) bool {
	if w.demand == nil {
		return false
	}
	return !s.fits(w, &w.demand.size, func(h *host) Room { return h.size })
}

// chooseProcsPerHost returns the greatest number of procs per host with which a new world fits now.
// If there is none, it is one with which the world fits once all hosts are idle, or else one for
// which a host is large enough.
func (s *State) chooseProcsPerHost(spec *musterv1.WorldSpec, team string) uint32 {
	n, _ := wanted(spec)
	highest := max(min(mostChosen, n), 1)
	if OnlyReserved(spec) {
		return highest
	}
	type offer struct {
		value string // of the label `same`
		room  Room
	}
	now, idle := map[offer]int{}, map[offer]int{} // how many hosts have it
	kind := DemandOf(&musterv1.WorldRecord{Spec: spec, Team: team})
	for h, hosts := range s.pool.samples {
		if value, ok := kind.suits(h); ok && !h.isReserved() {
			now[offer{value, h.free}] += hosts
			idle[offer{value, h.size}] += hosts
		}
	}
	for _, try := range []struct {
		hosts map[offer]int
		whole bool
	}{{now, true}, {idle, true}, {idle, false}} {
		for perHost := highest; perHost > 0; perHost-- {
			places, need := map[string]int{}, 1
			for _, o := range unsortedKeys(try.hosts) {
				places[o.value] += try.hosts[o] * (o.room.Fit(kind.Each) / int(perHost))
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
// there cannot run it. It returns how many host classes it has visited.
func (s *State) chooseAgain(w *world) (visited int) {
	if !w.rec.ProcsPerHostChosen || w.places.Len() > 0 || w.supervised > 0 || !s.neverFits(w) {
		return 0
	}
	if n := s.chooseProcsPerHost(w.rec.Spec, w.rec.Team); n != w.rec.Spec.ProcsPerHost {
		s.endWait(w)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.ProcsPerHost = n })
		s.wait(w)
	}
	return len(s.pool.classes)
}

// countedDemand is a demand with the number of its places that fit. Under rules of version 1, the
// waiting worlds that ask for the same share one.
type countedDemand struct {
	*demand

	worlds int // that wait with it
	// Places that hosts could take now, and could if all of them were idle, by the value of the
	// label `same`. Reserved hosts do not count.
	free, size tally
}

func (d *demand) equal(o *demand) bool {
	return d.ranks == o.ranks && d.Each == o.Each && d.Same == o.Same && d.Team == o.Team && slices.Equal(d.Needs, o.Needs) &&
		slices.EqualFunc(d.On, o.On, func(a, b *musterv1.Label) bool { return a.Key == b.Key && a.Value == b.Value })
}

// count adds a number of hosts like h to the counts, or removes them.
func (d *countedDemand) count(h *host, by int) {
	if value, ok := d.suits(h); ok {
		d.free.add(value, by*d.places(h, h.free))
		d.size.add(value, by*d.places(h, h.size))
	}
}

// countDemandFor makes sure that w has counts. New counts take a visit of every host class.
func (s *State) countDemandFor(w *world) {
	if w.demand != nil || s.follows(LeaderSchedules) {
		return
	}
	asks := demandOf(w)
	i := slices.IndexFunc(s.pool.demands, func(d *countedDemand) bool { return d.equal(asks) })
	if i < 0 {
		i = len(s.pool.demands)
		counted := &countedDemand{demand: asks, free: newTally(), size: newTally()}
		for h, n := range s.pool.samples {
			if !h.isReserved() {
				counted.count(h, n)
			}
		}
		s.pool.demands = append(s.pool.demands, counted)
	}
	w.demand = s.pool.demands[i]
	w.demand.worlds++
}

// dropDemand ends the share of w in its counts, if it has any.
func (s *State) dropDemand(w *world) {
	if w.demand == nil {
		return
	}
	s.pool.grown = true // hosts may have been kept for it
	if w.demand.worlds--; w.demand.worlds == 0 {
		s.pool.demands = slices.DeleteFunc(s.pool.demands, func(d *countedDemand) bool { return d == w.demand })
	}
	w.demand = nil
}

// tally has a count for each value of a label, and the greatest of them.
type tally struct {
	of   map[string]int // no counts of 0, so that it stays small
	with map[int]int    // how many values have a count
	most int
}

func newTally() tally { return tally{of: map[string]int{}, with: map[int]int{}} }

func (t *tally) clone() tally {
	return tally{of: maps.Clone(t.of), with: maps.Clone(t.with), most: t.most}
}

// add adds n to a count.
func (t *tally) add(value string, n int) {
	if n == 0 {
		return
	}
	before := t.of[value]
	now := before + n
	if t.with[before]--; t.with[before] <= 0 {
		delete(t.with, before)
	}
	if t.of[value] = now; now == 0 {
		delete(t.of, value)
	} else {
		t.with[now]++
	}
	for t.most = max(t.most, now); t.most > 0 && t.with[t.most] == 0; {
		t.most-- // at most n times: this count is not smaller
	}
}

// version1Settings returns the settings that a cluster of version 1 has without flags.
func version1Settings() *musterv1.Settings {
	s := DefaultSettings()
	s.UnrequestedDevices, s.MinRunNs, s.PreemptWaitNs = "", 0, 0
	return s
}

// leaveVersion1 hands a state that followed version 1 to the scheduler. Worlds keep their hosts and
// their turn, and their time and usage count from now. unrequested-devices stays as it was.
func (s *State) leaveVersion1() {
	settings, defaults := proto.CloneOf(s.core.Settings), DefaultSettings()
	settings.MinRunNs, settings.PreemptWaitNs = defaults.MinRunNs, defaults.PreemptWaitNs
	s.core.Settings = settings
	s.core.PlaceFrom, s.core.PlaceAgain, s.pool.demands = 0, false, nil
	for _, w := range s.worldsFrom("") {
		w.demand, w.queued = nil, nil
		if w.places.Len() > 0 {
			s.charge(w)
			s.keepTime(w)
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
	settings.MinRunNs, settings.PreemptWaitNs, settings.Topology = flags.MinRunNs, flags.PreemptWaitNs, flags.Topology
	settings.UploadLimitBytes, settings.UploadSpaceBytes = flags.UploadLimitBytes, flags.UploadSpaceBytes
	settings.NotifyAllow = flags.NotifyAllow
	s.core.Settings = settings
}

func refuseVersion1() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED, "this requires rules of version 2; see 'muster cluster upgrade-check'")
}
