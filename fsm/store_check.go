package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// checkStep is about how many members, worlds or stop targets one step of a checker visits. That
// takes a few milliseconds.
const checkStep = 10_000

// RestoreSteps returns the number of empty chunks after which the state has checked a restored file
// of so many records. The first one creates the checker, and each stage can leave part of a step
// unused. A member and its stop target are two records, and their pending order is a third visit.
func RestoreSteps(records uint64) int {
	return 1 + int(records*3/2/checkStep) + len(newChecker(New()).stages)
}

// Check returns an error if the state contradicts itself. It visits the whole state.
func (s *State) Check() error { return newChecker(s).finish() }

// checker is a Check in steps, so that the staged state of a restore can be checked between
// entries. That state must not change meanwhile.
type checker struct {
	s      *State
	stages []func() (more bool, err error)

	// Counts and pending orders that follow from the members and stop targets visited so far.
	members int
	counted State             // only its counts are used
	worlds  map[string]*world // likewise
	pending map[id.Seat][]pendingOrder

	nextMember   Slot
	nextWorlds   []string
	nextStops    []uint64
	nextTarget   int            // of the first of nextStops
	open         map[uint64]int // its targets that are not done, by generation
	nextPending  []id.Seat      // addressees; nil until that stage begins
	pendingCount int
}

func newChecker(s *State) *checker {
	c := &checker{s: s, worlds: map[string]*world{}, pending: map[id.Seat][]pendingOrder{}}
	for name := range sorted(s.worlds) {
		c.nextWorlds = append(c.nextWorlds, name)
	}
	for operation := range sorted(s.stops) {
		c.nextStops = append(c.nextStops, operation)
	}
	once := func(check func() error) func() (bool, error) {
		return func() (bool, error) { return false, check() }
	}
	c.stages = []func() (bool, error){
		once(s.checkCore), c.checkMembers, once(c.checkTotals), once(s.checkDetached), once(s.checkHosts), c.checkWorlds, c.checkStops, c.checkPending,
		once(s.checkPhase), once(func() error { return cmp.Or(s.checkEnded(), s.checkEnvironments(), s.checkJobs()) }),
		once(s.checkRequests), once(s.checkEvents), once(s.checkNotified),
	}
	return c
}

// step runs one step. more is false after the last one.
func (c *checker) step() (more bool, err error) {
	if len(c.stages) == 0 {
		return false, nil
	}
	if more, err = c.stages[0](); !more {
		c.stages = c.stages[1:]
	}
	return len(c.stages) > 0, err
}

// finish runs all remaining steps.
func (c *checker) finish() error {
	for {
		if more, err := c.step(); err != nil || !more {
			return err
		}
	}
}

func (c *checker) checkMembers() (more bool, err error) {
	to := min(c.nextMember+checkStep, Slot(c.s.recs.len()))
	for ; c.nextMember < to; c.nextMember++ {
		if rec := c.s.recs.at(c.nextMember); rec != nil {
			if err := c.checkMember(c.nextMember, rec); err != nil {
				return false, err
			}
		}
	}
	return int(to) < c.s.recs.len(), nil
}

// checkMember checks a member against its world, and counts it.
func (c *checker) checkMember(slot Slot, rec *record) error {
	s, m := c.s, rec.seat()
	w := s.home(m)
	if w == nil {
		return fmt.Errorf("%s is in slot %d, but its world does not exist", m, slot)
	}
	err := s.checkMemberRecord(rec, s.lastReport.at(slot))
	if err == nil && rec.timeouts != w.rec.Timeouts {
		err = checkTimeouts(rec.timeouts)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m, err)
	}
	if at, ok := w.members.at(m.Rank); !ok || at != slot {
		return fmt.Errorf("%s is in slot %d, but its world has it in slot %d (found: %t)", m, slot, at, ok)
	}
	if rec.incarnation <= w.rec.Created || rec.incarnation > s.core.Number {
		return fmt.Errorf("%s has incarnation %d, but its world was created at %d, and the number is %d",
			m, rec.incarnation, w.rec.Created, s.core.Number)
	}
	if n, definite := wanted(w.rec.Spec); definite && m.Role == musterv1.Role_ROLE_WORKER && m.Rank >= n {
		return fmt.Errorf("%s is outside the shape of %d", m, n)
	}
	if s.alive[slot] != aliveIncarnation(rec) {
		return fmt.Errorf("%s is %v, but listed as alive under incarnation %d", m, rec.health, s.alive[slot])
	}
	c.members++
	if c.worlds[m.World] == nil {
		c.worlds[m.World] = &world{rec: w.rec}
	}
	c.counted.count(c.worlds[m.World], rec, +1)
	if m.Role == musterv1.Role_ROLE_HOST {
		return nil // see checkHosts
	}
	if d, ok := pendingSpawn(rec, s.lastReport.at(slot)); ok {
		if h := s.hostOf(w, m.Rank); h != nil {
			c.pending[h.seat()] = append(c.pending[h.seat()], d)
		}
	}
	return s.checkRun(w, rec)
}

// checkRun checks that a rank has a host while it runs or was ordered to start.
func (s *State) checkRun(w *world, rec *record) error {
	m, state := rec.seat(), rec.assigned()
	switch {
	case state == 0 && !hasBegun(rec):
		return fmt.Errorf("%s has neither a health nor a host", m)
	case state == 0:
		return nil
	case state > musterv1.Assignment_STATE_ENDED || rec.isRunning() && rec.order == 0:
		return fmt.Errorf("%s is in state %v under order %d", m, state, rec.order)
	case state == musterv1.Assignment_STATE_ENDED && !hasBegun(rec):
		return fmt.Errorf("%s has ended without a health", m)
	case (rec.isRunning() || state == musterv1.Assignment_STATE_ASSIGNED && rec.order != 0) && s.hostOf(w, m.Rank) == nil:
		return fmt.Errorf("%s is %v, but has no host", m, state)
	}
	return nil
}

// checkTotals checks that worlds and slots have no other members than those visited.
func (c *checker) checkTotals() error {
	s := c.s
	listed, hosted := s.pool.members.members.len(), 0
	for _, w := range sorted(s.worlds) {
		listed, hosted = listed+w.members.len(), hosted+hostedRanks(w.rec.Spec)
	}
	if hosted != s.hosted {
		return fmt.Errorf("worlds with programs have %d ranks, counted %d", hosted, s.hosted)
	}
	if used := s.recs.len() - len(s.free); used != c.members || listed != c.members {
		return fmt.Errorf("there are %d members, but %d slots are in use, and worlds list %d", c.members, used, listed)
	}
	if c.counted.unhealthy != s.unhealthy {
		return fmt.Errorf("%d members are unhealthy, counted %d", c.counted.unhealthy, s.unhealthy)
	}
	for _, slot := range s.free {
		if s.recs.at(slot) != nil || s.alive[slot] != 0 {
			return fmt.Errorf("free slot %d is in use", slot)
		}
	}
	if len(s.byGeneration) != len(s.worlds) || s.names.Len() != len(s.worlds) || s.generations.Len() != len(s.worlds) {
		return fmt.Errorf("there are %d worlds, but %d generations and %d names", len(s.worlds), len(s.byGeneration), s.names.Len())
	}
	return nil
}

// checkDetached checks Detached members and their order.
func (s *State) checkDetached() error {
	if s.inOrder.Len() != len(s.detached) {
		return fmt.Errorf("there are %d Detached members, but %d in their order", len(s.detached), s.inOrder.Len())
	}
	for _, m := range s.inOrder.Items() {
		rec := s.detached[m]
		if rec == nil {
			return fmt.Errorf("%s is in the order of Detached members, but does not exist", m)
		}
		err := s.checkMemberRecord(rec, 0)
		if err == nil {
			err = checkTimeouts(rec.timeouts)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m, err)
		}
	}
	return nil
}

func (c *checker) checkWorlds() (more bool, err error) {
	for visited := 0; visited < checkStep && len(c.nextWorlds) > 0; c.nextWorlds = c.nextWorlds[1:] {
		w := c.s.worlds[c.nextWorlds[0]]
		if err := c.checkWorld(c.nextWorlds[0], w); err != nil {
			return false, err
		}
		visited += 1 + w.places.Len()
	}
	return len(c.nextWorlds) > 0, nil
}

func (c *checker) checkWorld(name string, w *world) error {
	s := c.s
	if w.rec.World != name || s.byGeneration[w.rec.Generation] != w || !s.names.Contains(name) {
		return fmt.Errorf("world %s is stored as %s, generation %d", w.rec.World, name, w.rec.Generation)
	}
	if w.rec.Generation > s.core.Generation {
		return fmt.Errorf("world %s has generation %d, but the last one is %d", name, w.rec.Generation, s.core.Generation)
	}
	if err := errors.Join(s.checkWorldRecord(w.rec), w.members.check()); err != nil {
		return fmt.Errorf("world %s: %w", name, err)
	}
	if out := checkProcsPerHost(w.rec.Spec); (w.places.Len() > 0 || w.rec.Spec.GetExec() != nil) && out != nil {
		return errors.New(out.GetRefusal().Message)
	}
	counted := c.worlds[name]
	if counted == nil {
		counted = &world{}
	}
	if counted.joined != w.joined || counted.healthy != w.healthy || counted.completed != w.completed ||
		counted.failed != w.failed || counted.supervised != w.supervised || counted.lost != w.lost || counted.hostless != w.hostless {
		return fmt.Errorf("world %s counts joined %d, healthy %d, completed %d, failed %d, supervised %d, lost %d and %d, should be %d, %d, %d, %d, %d, %d and %d",
			name, w.joined, w.healthy, w.completed, w.failed, w.supervised, w.lost, w.hostless,
			counted.joined, counted.healthy, counted.completed, counted.failed, counted.supervised, counted.lost, counted.hostless)
	}
	if counted.alive != w.alive {
		return fmt.Errorf("world %s counts alive members %+v, should be %+v", name, w.alive, counted.alive)
	}
	if have, want := w.unhealthy.Keys(), counted.unhealthy.Keys(); !slices.Equal(have, want) {
		return fmt.Errorf("world %s has unhealthy members %v, but lists %v", name, want, have)
	}
	if err := s.checkWaiting(w); err != nil {
		return err
	}
	return s.checkStatus(w)
}

// checkStatus checks a world's status against the facts from which it follows.
func (s *State) checkStatus(w *world) error {
	status := w.rec.Condition.Status
	ok := false
	switch status {
	case musterv1.Status_STATUS_AWAITING_CREATION:
		ok = w.rec.Spec == nil && !w.empty() && w.rec.Stop == 0
	case musterv1.Status_STATUS_LIVE:
		ok = w.rec.Spec != nil && w.isLive() && w.rec.Condition.WasLive && w.rec.Stop == 0
	case musterv1.Status_STATUS_PENDING:
		ok = w.rec.Spec.GetExec() != nil && len(w.vacant) > 0 && !w.rec.Condition.WasLive && w.rec.Stop == 0
	case musterv1.Status_STATUS_STARTING:
		ok = w.rec.Spec != nil && !w.isLive() && w.rec.Stop == 0 && !w.rec.Condition.WasLive
	case musterv1.Status_STATUS_UNHEALTHY:
		ok = w.rec.Spec != nil && !w.isLive() && w.rec.Stop == 0
	case musterv1.Status_STATUS_STOPPING:
		op := s.stops[w.rec.Stop]
		ok = op != nil && !op.rec.Done && w.rec.End != nil
	case musterv1.Status_STATUS_RESTARTING:
		op := s.stops[w.rec.Stop]
		ok = op != nil && !op.rec.Done && w.rec.End == nil && w.rec.Restarting != 0 || w.rec.Stop == 0 && w.rec.PausedUntilNs != 0 && !w.isLive()
	}
	if !ok {
		return fmt.Errorf("world %s cannot be %s with %d joined, %d healthy, stop %d",
			w.rec.World, StatusName(status), w.joined, w.healthy, w.rec.Stop)
	}
	return nil
}

func (c *checker) checkStops() (more bool, err error) {
	for visited := 0; visited < checkStep && len(c.nextStops) > 0; {
		operation := c.nextStops[0]
		op := c.s.stops[operation]
		if c.nextTarget == 0 {
			c.open = map[uint64]int{}
			if err := c.s.checkStopRecord(op.rec); err != nil {
				return false, fmt.Errorf("stop %d: %w", operation, err)
			}
		}
		to := min(len(op.targets), c.nextTarget+checkStep-visited)
		for ; c.nextTarget < to; c.nextTarget++ {
			if err := c.checkTarget(operation, op, c.nextTarget); err != nil {
				return false, err
			}
			visited++
		}
		if c.nextTarget < len(op.targets) {
			continue
		}
		if err := checkOpen(operation, op, c.open); err != nil {
			return false, err
		}
		c.nextStops, c.nextTarget = c.nextStops[1:], 0
		visited++
	}
	return len(c.nextStops) > 0, nil
}

// checkTarget checks a stop target, and counts it if it is not done.
func (c *checker) checkTarget(operation uint64, op *stop, i int) error {
	t := op.targets[i]
	m := id.SeatOf(t.Proc)
	if !c.s.areDrawn(t.Order) || !c.s.areDrawn(t.Unreported) || !c.s.arePast(t.DueNs) || !fits(t, maxText+2*MaxName) ||
		t.ProcTimeoutNs < 0 || t.ProcTimeoutNs > maxTimeout {
		return fmt.Errorf("stop %d: target %s: %w", operation, m, errBounds)
	}
	if op.index[m] != i || t.Operation != operation {
		return fmt.Errorf("stop %d: target %s is out of place", operation, m)
	}
	if isStopPending(t) {
		addressee, d := pendingStop(operation, t)
		c.pending[addressee] = append(c.pending[addressee], d)
	}
	if t.Done {
		return nil
	}
	generation := uint64(0)
	if _, rec := c.s.lookup(m); rec != nil {
		generation = c.s.worlds[m.World].rec.Generation
	} else if c.s.detached[m] == nil {
		return fmt.Errorf("stop %d waits for %s, which does not exist", operation, m)
	}
	c.open[generation]++
	return nil
}

// checkOpen checks the numbers of targets that an operation waits for.
func checkOpen(operation uint64, op *stop, open map[uint64]int) error {
	total := 0
	for _, n := range sorted(open) {
		total += n
	}
	if total != op.left {
		return fmt.Errorf("stop %d waits for %d targets, counted %d", operation, total, op.left)
	}
	for generation, n := range sorted(op.open) {
		if open[generation] != n {
			return fmt.Errorf("stop %d waits for %d targets of generation %d, counted %d", operation, open[generation], generation, n)
		}
	}
	if total > 0 && op.rec.Done {
		return fmt.Errorf("stop %d is done, but waits for targets", operation)
	}
	return nil
}

var errPending = errors.New("the pending orders of a member do not follow from the records, or the member does not exist")

// checkPending checks the index of pending orders. Its errors name no member: the walk has no
// order, but every node must refuse a restore with the same text.
func (c *checker) checkPending() (more bool, err error) {
	s := c.s
	if c.nextPending == nil {
		if len(c.pending) != len(s.pending) {
			return false, fmt.Errorf("%d members have pending orders, counted %d", len(c.pending), len(s.pending))
		}
		c.nextPending = unsortedKeys(s.pending)
	}
	some := c.nextPending[:min(checkStep, len(c.nextPending))]
	c.nextPending = c.nextPending[len(some):]
	for _, m := range some {
		waiting, derived := s.pending[m], c.pending[m]
		c.pendingCount += len(waiting)
		slices.SortFunc(derived, comparePending)
		if !slices.Equal(waiting, derived) || s.holder(m) == nil {
			return false, errPending
		}
	}
	if len(c.nextPending) == 0 && c.pendingCount != s.pendingCount {
		return false, fmt.Errorf("there are %d pending orders, counted %d", c.pendingCount, s.pendingCount)
	}
	return len(c.nextPending) > 0, nil
}

// checkPhase checks that a stopping system has a stop operation, and that a stopped one is empty.
func (s *State) checkPhase() error {
	switch s.core.Phase {
	case musterv1.Phase_PHASE_STOPPING:
		if op := s.stops[s.core.SystemStop]; op == nil || op.rec.Done && len(s.worlds) == 0 {
			return fmt.Errorf("the system is stopping by operation %d, which does not exist or is done", s.core.SystemStop)
		}
	case musterv1.Phase_PHASE_STOPPED:
		if len(s.worlds)+len(s.detached) > 0 {
			return fmt.Errorf("the system has stopped, but has %d worlds and %d Detached members", len(s.worlds), len(s.detached))
		}
	}
	return nil
}

func (s *State) checkEnded() error {
	last := uint64(0)
	for _, rec := range s.ended {
		if rec.Ended < last || rec.Generation > s.core.Generation || s.byGeneration[rec.Generation] != nil {
			return fmt.Errorf("ended world %s, generation %d, is out of order or still lives", rec.World, rec.Generation)
		}
		if err := s.checkWorldRecord(rec); err != nil {
			return fmt.Errorf("ended world %s, generation %d: %w", rec.World, rec.Generation, err)
		}
		last = rec.Ended
	}
	return s.checkOutcomes()
}

func (s *State) checkRequests() error {
	if len(s.requests.byID) != len(s.requests.oldest) {
		return fmt.Errorf("%d requests by id, %d by age", len(s.requests.byID), len(s.requests.oldest))
	}
	last, bytes := uint64(0), 0
	for _, r := range s.requests.oldest {
		if r.Number <= last || r.Number > s.core.Number || s.requests.byID[string(r.Id)] != r {
			return fmt.Errorf("request %d follows %d, the number is %d, or another request has its id", r.Number, last, s.core.Number)
		}
		if len(r.Id) > MaxName || !s.arePast(r.ClockNs) {
			return fmt.Errorf("request %d: %w", r.Number, errBounds)
		}
		last, bytes = r.Number, bytes+len(r.Outcome)
	}
	if bytes != s.requests.bytes {
		return fmt.Errorf("the answers to requests have %d bytes, counted %d", bytes, s.requests.bytes)
	}
	return nil
}

// checkEvents checks every ring. Only known worlds have one.
func (s *State) checkEvents() error {
	known := map[uint64]bool{}
	for _, rec := range s.ended {
		known[rec.Generation] = true
	}
	for generation, ring := range sorted(s.events.worlds) {
		if !known[generation] && s.byGeneration[generation] == nil {
			return fmt.Errorf("there are events of generation %d, which is unknown", generation)
		}
		if err := s.checkRing(ring, generation); err != nil {
			return err
		}
	}
	return s.checkRing(s.events.cluster, 0)
}

// checkRing checks the ring of a generation, or with 0 that of the cluster.
func (s *State) checkRing(ring []*musterv1.Event, generation uint64) error {
	last, position := uint64(0), uint64(0)
	for _, e := range ring {
		if at := positionOf(e, generation); at <= position || at > e.Number {
			return fmt.Errorf("event %d of generation %d is at position %d after %d", e.Number, e.Generation, at, position)
		}
		position = positionOf(e, generation)
		if e.Number <= last || e.Number > s.core.Number || generation != 0 && e.Generation != generation {
			return fmt.Errorf("event %d of generation %d follows %d, and the number is %d", e.Number, e.Generation, last, s.core.Number)
		}
		if !fits(e, 6*MaxName+2*maxText+maxEventRanks) || !s.arePast(e.ClockNs) {
			return fmt.Errorf("event %d: %w", e.Number, errBounds)
		}
		last = e.Number
	}
	return nil
}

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

// checkJobs checks that jobs and worlds agree, and that no job waits in vain.
func (s *State) checkJobs() error {
	for name, w := range s.worldsFrom("") {
		if !s.agreesWithJob(w) {
			return fmt.Errorf("world %s and the job that holds its name contradict each other", name)
		}
	}
	living, claimed := map[uint64]bool{}, claim{}
	for _, j := range s.jobs.byName.Values() {
		living[j.rec.Generation], claimed = !j.hasEnded(), claimed.plus(claimOf(j.rec), +1)
	}
	if len(living) != s.jobs.byName.Len() || claimed != s.jobs.claimed {
		return fmt.Errorf("%d jobs have %d generations and claim %+v, counted %+v", s.jobs.byName.Len(), len(living), claimed, s.jobs.claimed)
	}
	for _, j := range s.jobs.byName.Values() {
		waitsInVain := slices.ContainsFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool {
			return !living[a.Generation] && s.byGeneration[a.Generation] == nil || s.awaitsLostPart(j, a)
		})
		if isBusy := j.hasWorlds() != (len(j.rec.Awaited) > 0); !j.hasEnded() && (waitsInVain || !isBusy) {
			return fmt.Errorf("job %s is %s, but must either have worlds or wait for a living one", j.name(), StatusName(j.rec.Condition.Status))
		}
	}
	return nil
}

// agreesWithJob reports whether a living world is what its job takes it for, or has no job.
func (s *State) agreesWithJob(w *world) bool {
	r, position := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Replica == nil && !w.rec.AwaitsRoles && w.rec.Regrouping == 0 && s.jobWithName(w.rec.World) == nil
	}
	j := r.job
	linked, _ := r.worlds.Get(position)
	isWanted := position < r.size && r.outcomeAt(position).kind == noOutcome && !j.isEnding() && !j.isRestarting()
	return linked == w && !j.hasEnded() && w.rec.Team == j.rec.Team && w.rec.Spec.GetExec() != nil && (position < r.size || w.rec.Dismissed) &&
		w.rec.World == ReplicaName(j.rec.Spec, r.spec(), w.rec.Replica.Number) && (isWanted || w.rec.End != nil) &&
		r.queued.Contains(position) == (w.places.Len() == 0 && len(w.vacant) > 0)
}
