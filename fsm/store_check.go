package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// State.Check verifies the invariants of a state. Records are within their bounds (store_bounds.go)
// and agree with each other. Each count and index equals what follows from the records. Every state
// file is checked when it is loaded, so the rules may rely on these invariants. The bounds of some
// kinds of records, such as jobs and identities, are checked only by the loader.
//
// The check is a list of stages, see newChecker, and the first error is its result. A stage may
// rely on the earlier ones. The stages that visit members, worlds, stop targets and pending orders
// take several steps if they have much to visit. A restore runs one step for each empty chunk, so
// that the check of a large file does not delay other entries.
//
// An error becomes the stored refusal of a restore. So the order of the checks and their texts are
// part of the rules, and no text may depend on the order of a map.

// Check returns an error if the state contradicts itself. It visits the whole state.
func (s *State) Check() error { return newChecker(s).finish() }

// checkStep is about how many members, worlds or stop targets one step of a checker visits. Such a
// step takes a few milliseconds.
const checkStep = 10_000

// RestoreSteps returns the number of empty chunks after which the state has checked a restored file
// of so many records. The first chunk creates the checker, and each stage can leave part of a step
// unused. Two records can cause three visits: a member, its stop target, and their pending order.
func RestoreSteps(records uint64) int {
	return 1 + int(records*3/2/checkStep) + len(newChecker(New()).stages)
}

// checker runs a Check in steps, so that the staged state of a restore can be checked between
// entries. That state must not change meanwhile.
type checker struct {
	s      *State
	stages []func() (more bool, err error) // that have not finished; each call is one step

	// These counts and pending orders follow from the members and stop targets visited so far.
	members       int
	counted       State             // only its counts are used
	countedWorlds map[string]*world // by name; only their counts are used
	pending       map[id.Seat][]pendingOrder

	// The stages of several steps resume here.
	nextMember   Slot
	nextWorlds   []string
	nextStops    []uint64
	nextTarget   int            // of the first of nextStops
	openTargets  map[uint64]int // visited targets of that stop that are not done, by generation
	nextPending  []id.Seat      // addressees; nil until checkPending begins
	pendingCount int            // orders of the addressees visited so far
}

func newChecker(s *State) *checker {
	c := &checker{s: s, countedWorlds: map[string]*world{}, pending: map[id.Seat][]pendingOrder{}}
	for name := range sorted(s.worlds) {
		c.nextWorlds = append(c.nextWorlds, name)
	}
	for operation := range sorted(s.stops) {
		c.nextStops = append(c.nextStops, operation)
	}
	inOneStep := func(check func() error) func() (bool, error) {
		return func() (bool, error) { return false, check() }
	}
	c.stages = []func() (bool, error){
		inOneStep(s.checkCore),
		c.checkMembers,
		inOneStep(c.checkTotals),
		inOneStep(s.checkDetached),
		inOneStep(s.checkHosts),
		c.checkWorlds,
		c.checkStops,
		c.checkPending,
		inOneStep(s.checkPhase),
		// All three checks run, and the first error counts.
		inOneStep(func() error { return cmp.Or(s.checkEnded(), s.checkEnvironments(), s.checkJobs()) }),
		inOneStep(s.checkRequestTable),
		inOneStep(s.checkEvents),
		inOneStep(s.checkNotified),
	}
	return c
}

// step runs one step. more is false after the last step of the last stage.
func (c *checker) step() (more bool, err error) {
	if len(c.stages) == 0 {
		return false, nil
	}
	stageHasMore, err := c.stages[0]()
	if !stageHasMore {
		c.stages = c.stages[1:]
	}
	return len(c.stages) > 0, err
}

// finish runs the remaining steps, up to the first error.
func (c *checker) finish() error {
	for {
		more, err := c.step()
		if err != nil || !more {
			return err
		}
	}
}

// Members.

// checkMembers checks the procs and hosts in the next slots.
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

// checkMember checks a member against its world. It counts the member and notes its pending spawn
// order, so that later stages can compare.
func (c *checker) checkMember(slot Slot, rec *record) error {
	s, seat := c.s, rec.seat()
	w := s.worldOrPool(seat)
	if w == nil {
		return fmt.Errorf("%s is in slot %d, but its world does not exist", seat, slot)
	}
	err := s.checkMemberRecord(rec, s.lastReport.at(slot))
	if err == nil && rec.timeouts != w.rec.Timeouts { // shared timeouts are checked with the world
		err = checkTimeouts(rec.timeouts)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", seat, err)
	}
	if at, ok := w.members.at(seat.Rank); !ok || at != slot {
		return fmt.Errorf("%s is in slot %d, but its world has it in slot %d (found: %t)", seat, slot, at, ok)
	}
	if rec.incarnation <= w.rec.Created || rec.incarnation > s.core.Number {
		return fmt.Errorf("%s has incarnation %d, but its world was created at %d, and the number is %d",
			seat, rec.incarnation, w.rec.Created, s.core.Number)
	}
	size, definite := wantedSize(w.rec.Spec)
	if definite && seat.Role == musterv1.Role_ROLE_WORKER && seat.Rank >= size {
		return fmt.Errorf("%s is outside the shape of %d", seat, size)
	}
	if s.alive[slot] != aliveIncarnation(rec) {
		return fmt.Errorf("%s is %v, but listed as alive under incarnation %d", seat, rec.health, s.alive[slot])
	}

	c.members++
	if c.countedWorlds[seat.World] == nil {
		c.countedWorlds[seat.World] = &world{rec: w.rec}
	}
	c.counted.countMember(c.countedWorlds[seat.World], rec, +1)
	if seat.Role == musterv1.Role_ROLE_HOST {
		return nil // checkHosts does the rest
	}
	if order, ok := pendingSpawn(rec, s.lastReport.at(slot)); ok {
		if h := s.hostOf(w, seat.Rank); h != nil {
			c.pending[h.seat()] = append(c.pending[h.seat()], order)
		}
	}
	return s.checkRun(w, rec)
}

// checkRun checks the run of a rank. Only a hosted rank that has not ended may lack a health. A
// running rank has a spawn order, and a rank has a host while it runs or is ordered to start.
func (s *State) checkRun(w *world, rec *record) error {
	seat, state := rec.seat(), rec.assigned()
	isOrderedToStart := state == musterv1.Assignment_STATE_ASSIGNED && rec.order != 0
	needsHost := rec.isRunning() || isOrderedToStart
	mayAwaitImage := rec.canAwaitImage() && hasImage(w.rec.Spec)
	switch {
	case !rec.isHosted() && !hasBegun(rec):
		return fmt.Errorf("%s has neither a health nor a host", seat)
	case rec.imageWait() > fetchedImage, rec.imageWait() != notWaiting && !mayAwaitImage:
		return fmt.Errorf("%s cannot wait for an image: it has none, or is not about to start", seat)
	case !rec.isHosted():
		return nil
	case state > musterv1.Assignment_STATE_ENDED, rec.isRunning() && rec.order == 0:
		return fmt.Errorf("%s is in state %v under order %d", seat, state, rec.order)
	case state == musterv1.Assignment_STATE_ENDED && !hasBegun(rec):
		return fmt.Errorf("%s has ended without a health", seat)
	case needsHost && s.hostOf(w, seat.Rank) == nil:
		return fmt.Errorf("%s is %v, but has no host", seat, state)
	}
	return nil
}

// checkTotals checks that worlds and slots have no other members than those that checkMembers has
// visited. It also checks the count of hosted ranks, and the sizes of the indexes of worlds.
func (c *checker) checkTotals() error {
	s := c.s
	listed := s.pool.members.members.len()
	hosted := 0
	for _, w := range sorted(s.worlds) {
		listed += w.members.len()
		hosted += hostedRanks(w.rec.Spec)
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
	if n := len(s.worlds); len(s.byGeneration) != n || s.names.Len() != n || s.generations.Len() != n {
		return fmt.Errorf("there are %d worlds, but %d generations and %d names", n, len(s.byGeneration), s.names.Len())
	}
	return nil
}

// checkDetached checks the Detached members and their sorted index.
func (s *State) checkDetached() error {
	if s.detachedInOrder.Len() != len(s.detached) {
		return fmt.Errorf("there are %d Detached members, but %d in their order", len(s.detached), s.detachedInOrder.Len())
	}
	for _, seat := range s.detachedInOrder.Items() {
		rec := s.detached[seat]
		if rec == nil {
			return fmt.Errorf("%s is in the order of Detached members, but does not exist", seat)
		}
		err := s.checkMemberRecord(rec, 0)
		if err == nil {
			err = checkTimeouts(rec.timeouts)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", seat, err)
		}
	}
	return nil
}

// Hosts.

// checkHosts checks every host, the host classes, and the room that worlds and teams have on hosts.
func (s *State) checkHosts() error {
	pool := &s.pool
	if n := pool.members.members.len(); n != len(pool.hosts) || n != len(pool.byName) || n != len(pool.byKey) {
		return fmt.Errorf("there are %d hosts, but %d records, %d names and %d keys",
			n, len(pool.hosts), len(pool.byName), len(pool.byKey))
	}
	places := 0
	hostsOfClass := map[*hostClass]int{}
	for number, h := range sorted(pool.hosts) {
		if err := s.checkPoolHost(number, h); err != nil {
			return err
		}
		places += len(h.places)
		hostsOfClass[h.class]++
	}
	for _, class := range unsorted(nil, pool.classes) {
		if class.hosts != hostsOfClass[class] {
			return errors.New("a host class has another number of hosts than it counts")
		}
	}
	return s.checkPlacesOfWorlds(places)
}

// checkPoolHost checks the record, the room and the indexes of the host with a number.
func (s *State) checkPoolHost(number uint32, h *host) error {
	slot, member := s.lookup(h.seat())
	isIndexedMember := member != nil &&
		slot == h.slot &&
		h.rec.Number == number &&
		s.pool.byName[member.machine()] == h &&
		s.pool.byKey[member.key()] == h
	if !isIndexedMember {
		return fmt.Errorf("host %d is not indexed by its name and key, or is no member", number)
	}
	if err := s.checkHostRecord(h.rec); err != nil {
		return fmt.Errorf("host %d: %w", number, err)
	}
	if err := s.checkHostRoom(h); err != nil {
		return fmt.Errorf("host %d: %w", number, err)
	}
	isOfferIndexed := h.closed == s.whyClosed(h) &&
		h.allowance == s.allowanceOf(h) &&
		h.class != nil &&
		h.class == s.pool.classes[h.profile()] &&
		h.isReserved() == (s.pool.reserved[number] == h)
	if !isOfferIndexed {
		return fmt.Errorf("host %d is not indexed by what it offers", number)
	}
	return nil
}

// checkHostRoom checks the places of a host, and that no slot or device is given twice. The places
// may exceed the host's room, since it may have joined again with less to offer.
func (s *State) checkHostRoom(h *host) error {
	used := Room{}
	isGiven := map[string]bool{} // by device
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w == nil {
			return fmt.Errorf("it has a place of world %s, which does not exist", p.World)
		}
		if at, _ := w.places.Get(p.Place); at != p || p.Host != h.rec.Number {
			return fmt.Errorf("it has place %d of world %s, but that is with host %d", p.Place, p.World, at.GetHost())
		}
		if !hasValidDeviceCount(w.rec, p) {
			return fmt.Errorf("place %d of world %s has %d devices", p.Place, p.World, len(p.Devices))
		}
		isWhole := w.rec.Spec.GetWholeHosts()
		if isWhole != h.isWhole || (isWhole && len(h.places) > 1) {
			return fmt.Errorf("place %d of world %s shares a whole host", p.Place, p.World)
		}
		used = used.Plus(h.allocationOf(w.rec, p))
		for _, device := range p.Devices {
			if isGiven[device] {
				return fmt.Errorf("device %q is given twice", device)
			}
			isGiven[device] = true
		}
	}
	isOpen := s.recs.at(h.slot).isAlive() &&
		h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED &&
		h.rec.Unwell == ""
	if used != h.used || !h.offersUnusedSlots(isOpen) {
		return fmt.Errorf("it has %d slots in use, counted %d; %d of %d are free, open: %t",
			used.Slots, h.used.Slots, h.free.Slots, h.size.Slots, isOpen)
	}
	return nil
}

// hasValidDeviceCount reports whether a place has as many devices as its ranks ask for. If the spec
// names no GPUs, a world with WorldRecord.slot_gpus may also have one device for each rank. A
// place on a whole host may have any further devices.
func hasValidDeviceCount(w *musterv1.WorldRecord, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w, p.Place)
	devices, ranks := int64(len(p.Devices)), int64(to-from)
	asked := ranks * roomOfRank(w.Spec).GPUs
	if devices == asked || (devices > asked && w.Spec.GetWholeHosts()) {
		return true
	}
	return devices == ranks && w.SlotGpus && !namesGPUs(w.Spec)
}

// offersUnusedSlots reports whether a host offers the slots that it should. A closed host has no
// slots. An open host has some, and those that no place or survivor uses are free.
func (h *host) offersUnusedSlots(isOpen bool) bool {
	if !isOpen {
		return h.size.Slots <= 0
	}
	if h.isWhole {
		return len(h.places) > 0 && h.free == Room{}
	}
	return h.size.Slots > 0 && h.free.Slots == max(h.size.Slots-h.used.Slots-h.survivorRoom().Slots, 0)
}

// checkPlacesOfWorlds checks that the places of worlds add up to the allocations of their teams,
// and that worlds have as many places as hosts do.
func (s *State) checkPlacesOfWorlds(placesOfHosts int) error {
	placesOfWorlds := 0
	allocations := map[string]Holding{} // by team
	for _, w := range s.worldsFrom("") {
		placesOfWorlds += w.places.Len()
		for _, p := range w.places.Values() {
			allocations[w.rec.Team] = allocations[w.rec.Team].With(w.rec, s.hostAt(p.Host).allocationOf(w.rec, p))
		}
	}
	for _, team := range append(unsortedKeys(allocations), unsortedKeys(s.allocationByTeam)...) {
		if allocations[team] != s.allocationByTeam[team] {
			return errors.New("a team holds other room than its worlds")
		}
	}
	if placesOfHosts != placesOfWorlds {
		return fmt.Errorf("hosts have %d places more than worlds", placesOfHosts-placesOfWorlds)
	}
	return nil
}

// Living worlds.

// checkWorlds checks the next living worlds. Each place of a world counts as another visit.
func (c *checker) checkWorlds() (more bool, err error) {
	for visited := 0; visited < checkStep && len(c.nextWorlds) > 0; {
		name := c.nextWorlds[0]
		w := c.s.worlds[name]
		if err := c.checkWorld(name, w); err != nil {
			return false, err
		}
		c.nextWorlds = c.nextWorlds[1:]
		visited += 1 + w.places.Len()
	}
	return len(c.nextWorlds) > 0, nil
}

// checkWorld checks the indexes, the record, the counts, the vacant places and the status of w.
func (c *checker) checkWorld(name string, w *world) error {
	s := c.s
	if w.rec.World != name || s.byGeneration[w.rec.Generation] != w || !s.names.Contains(name) {
		return fmt.Errorf("world %s is stored as %s, generation %d", w.rec.World, name, w.rec.Generation)
	}
	if w.rec.Generation > s.core.Generation {
		return fmt.Errorf("world %s has generation %d, but the last one is %d",
			name, w.rec.Generation, s.core.Generation)
	}
	if err := errors.Join(s.checkWorldRecord(w.rec), w.members.check()); err != nil {
		return fmt.Errorf("world %s: %w", name, err)
	}
	usesHosts := w.places.Len() > 0 || w.rec.Spec.GetExec() != nil
	if out := checkProcsPerHost(w.rec.Spec); usesHosts && out != nil {
		return errors.New(out.GetRefusal().Message)
	}
	if err := c.checkWorldCounts(name, w); err != nil {
		return err
	}
	if err := s.checkWaiting(w); err != nil {
		return err
	}
	if !s.isStatusPossible(w) {
		return fmt.Errorf("world %s cannot be %s with %d joined, %d healthy, stop %d",
			w.rec.World, StatusName(w.rec.Condition.Status), w.joined, w.healthy, w.rec.Stop)
	}
	return nil
}

// checkWorldCounts compares the counts of a world with those that checkMembers has found.
func (c *checker) checkWorldCounts(name string, w *world) error {
	counted := c.countedWorlds[name]
	if counted == nil { // the world has no members
		counted = &world{}
	}
	agrees := counted.joined == w.joined &&
		counted.healthy == w.healthy &&
		counted.completed == w.completed &&
		counted.failed == w.failed &&
		counted.supervised == w.supervised &&
		counted.lost == w.lost &&
		counted.hostless == w.hostless &&
		counted.image == w.image
	if !agrees {
		return fmt.Errorf("world %s counts joined %d, healthy %d, completed %d, failed %d, supervised %d, lost %d and %d, should be %d, %d, %d, %d, %d, %d and %d",
			name, w.joined, w.healthy, w.completed, w.failed, w.supervised, w.lost, w.hostless,
			counted.joined, counted.healthy, counted.completed, counted.failed, counted.supervised,
			counted.lost, counted.hostless)
	}
	if counted.alive != w.alive {
		return fmt.Errorf("world %s counts alive members %+v, should be %+v", name, w.alive, counted.alive)
	}
	if have, want := w.unhealthy.Keys(), counted.unhealthy.Keys(); !slices.Equal(have, want) {
		return fmt.Errorf("world %s has unhealthy members %v, but lists %v", name, want, have)
	}
	return nil
}

// checkWaiting checks that w waits for exactly those places that want a host. Only the rules of
// version 1 count the demand of a waiting world. A world in a gang has a program and no hosts.
func (s *State) checkWaiting(w *world) error {
	var vacant []uint32
	if w.rec.Stop == 0 {
		vacant = s.vacantPlaces(w)
	}
	needsDemand := len(vacant) > 0 && !s.follows(LeaderSchedules)
	if !slices.Equal(vacant, w.vacant) || needsDemand != (w.demand != nil) {
		return fmt.Errorf("world %s wants hosts for places %v, but waits for %v", w.rec.World, vacant, w.vacant)
	}
	if w.isDeferredAndWaits() && (w.places.Len() > 0 || w.rec.Claim != nil || w.rec.Recalls) {
		return fmt.Errorf("world %s may not ask for the hosts that it lacks, but keeps others", w.rec.World)
	}
	canBeInGang := w.places.Len() == 0 && w.rec.Spec.GetExec() != nil
	if w.rec.Gang != 0 && !canBeInGang {
		return fmt.Errorf("world %s is in a gang, but has hosts or no program", w.rec.World)
	}
	return nil
}

// isStatusPossible checks the status of a living world against the facts from which it follows.
func (s *State) isStatusPossible(w *world) bool {
	rec := w.rec
	isCreated := rec.Spec != nil
	wasLive := rec.Condition.WasLive
	hasNoStop := rec.Stop == 0
	op := s.stops[rec.Stop]
	isBeingStopped := op != nil && !op.rec.Done
	switch rec.Condition.Status {
	case musterv1.Status_STATUS_AWAITING_CREATION:
		return hasNoStop && !isCreated && !w.isUnused()
	case musterv1.Status_STATUS_PENDING:
		waitsForHosts := rec.Spec.GetExec() != nil && len(w.vacant) > 0
		return hasNoStop && waitsForHosts && !wasLive
	case musterv1.Status_STATUS_STARTING:
		return hasNoStop && isCreated && !w.isLive() && !wasLive
	case musterv1.Status_STATUS_LIVE:
		return hasNoStop && isCreated && w.isLive() && wasLive
	case musterv1.Status_STATUS_UNHEALTHY:
		return hasNoStop && isCreated && !w.isLive()
	case musterv1.Status_STATUS_STOPPING:
		outlastsItsStop := op != nil && len(rec.Predecessors) > 0
		return (isBeingStopped || outlastsItsStop) && rec.End != nil
	case musterv1.Status_STATUS_RESTARTING:
		stopsToRestart := isBeingStopped && rec.End == nil && rec.Restarting != 0
		pauses := hasNoStop && rec.PausedUntilNs != 0 && !w.isLive()
		return stopsToRestart || pauses
	}
	return false
}

// Stop operations and pending orders.

// checkStops checks the next stop operations and their targets. A step can end among the targets of
// an operation.
func (c *checker) checkStops() (more bool, err error) {
	for visited := 0; visited < checkStep && len(c.nextStops) > 0; {
		operation := c.nextStops[0]
		op := c.s.stops[operation]
		if c.nextTarget == 0 {
			c.openTargets = map[uint64]int{}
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
			return true, nil // the step is used up
		}
		if err := checkOpenTargets(operation, op, c.openTargets); err != nil {
			return false, err
		}
		c.nextStops, c.nextTarget = c.nextStops[1:], 0
		visited++
	}
	return len(c.nextStops) > 0, nil
}

// checkTarget checks the i-th target of a stop. It notes the target's pending order, and counts the
// target if it is not done.
func (c *checker) checkTarget(operation uint64, op *stop, i int) error {
	t := op.targets[i]
	seat := id.SeatOf(t.Proc)
	if !c.s.fitsStopTarget(t) {
		return fmt.Errorf("stop %d: target %s: %w", operation, seat, errBounds)
	}
	if op.index[seat] != i || t.Operation != operation {
		return fmt.Errorf("stop %d: target %s is out of place", operation, seat)
	}
	if isStopPending(t) {
		addressee, order := pendingStop(operation, t)
		c.pending[addressee] = append(c.pending[addressee], order)
	}
	if t.Done {
		return nil
	}
	generation := uint64(0) // for a Detached member
	if _, rec := c.s.lookup(seat); rec != nil {
		generation = c.s.worlds[seat.World].rec.Generation
	} else if c.s.detached[seat] == nil {
		return fmt.Errorf("stop %d waits for %s, which does not exist", operation, seat)
	}
	c.openTargets[generation]++
	return nil
}

// checkOpenTargets compares the counts of a stop with open, its targets that are not done.
func checkOpenTargets(operation uint64, op *stop, open map[uint64]int) error {
	total := 0
	for _, n := range sorted(open) {
		total += n
	}
	if total != op.openInAll {
		return fmt.Errorf("stop %d waits for %d targets, counted %d", operation, total, op.openInAll)
	}
	for generation, n := range sorted(op.open) {
		if open[generation] != n {
			return fmt.Errorf("stop %d waits for %d targets of generation %d, counted %d",
				operation, open[generation], generation, n)
		}
	}
	if total > 0 && op.rec.Done {
		return fmt.Errorf("stop %d is done, but waits for targets", operation)
	}
	return nil
}

var errPending = errors.New("the pending orders of a member do not follow from the records, or the member does not exist")

// checkPending compares the index of pending orders with the orders that checkMember and
// checkTarget have noted. It visits the addressees in the order of a map, so its errors name none.
func (c *checker) checkPending() (more bool, err error) {
	s := c.s
	if c.nextPending == nil {
		if len(c.pending) != len(s.pending) {
			return false, fmt.Errorf("%d members have pending orders, counted %d", len(c.pending), len(s.pending))
		}
		c.nextPending = unsortedKeys(s.pending)
	}
	addressees := c.nextPending[:min(checkStep, len(c.nextPending))]
	c.nextPending = c.nextPending[len(addressees):]
	for _, seat := range addressees {
		indexed, derived := s.pending[seat], c.pending[seat]
		c.pendingCount += len(indexed)
		slices.SortFunc(derived, comparePending)
		if !slices.Equal(indexed, derived) || s.holder(seat) == nil {
			return false, errPending
		}
	}
	if len(c.nextPending) == 0 && c.pendingCount != s.pendingCount {
		return false, fmt.Errorf("there are %d pending orders, counted %d", c.pendingCount, s.pendingCount)
	}
	return len(c.nextPending) > 0, nil
}

// The phase, ended worlds, jobs, requests and events.

// checkPhase checks that a stopping system has a stop operation and something left to wait for, and
// that a stopped system is empty.
func (s *State) checkPhase() error {
	switch s.core.Phase {
	case musterv1.Phase_PHASE_STOPPING:
		op := s.stops[s.core.SystemStop]
		hasFinished := op != nil && op.rec.Done && len(s.worlds) == 0
		if op == nil || hasFinished {
			return fmt.Errorf("the system is stopping by operation %d, which does not exist or is done",
				s.core.SystemStop)
		}
	case musterv1.Phase_PHASE_STOPPED:
		if len(s.worlds)+len(s.detached) > 0 {
			return fmt.Errorf("the system has stopped, but has %d worlds and %d Detached members",
				len(s.worlds), len(s.detached))
		}
	}
	return nil
}

// checkEnded checks the records of ended worlds, their order, and the outcomes of their ranks.
func (s *State) checkEnded() error {
	lastEnd := uint64(0)
	for _, rec := range s.ended {
		if rec.Ended < lastEnd || rec.Generation > s.core.Generation || s.byGeneration[rec.Generation] != nil {
			return fmt.Errorf("ended world %s, generation %d, is out of order or still lives",
				rec.World, rec.Generation)
		}
		if err := s.checkWorldRecord(rec); err != nil {
			return fmt.Errorf("ended world %s, generation %d: %w", rec.World, rec.Generation, err)
		}
		lastEnd = rec.Ended
	}
	return s.checkOutcomes()
}

// checkJobs checks that jobs and worlds agree, and that no job waits in vain.
func (s *State) checkJobs() error {
	for name, w := range s.worldsFrom("") {
		if !s.agreesWithJob(w) {
			return fmt.Errorf("world %s and the job that holds its name contradict each other", name)
		}
	}
	isLiving := map[uint64]bool{} // by generation, for each job
	footprint := jobFootprint{}
	for _, j := range s.jobs.byName.Values() {
		isLiving[j.rec.Generation] = !j.hasEnded()
		footprint = footprint.plus(footprintOfJob(j.rec), +1)
	}
	if len(isLiving) != s.jobs.byName.Len() || footprint != s.jobs.footprint {
		return fmt.Errorf("%d jobs have %d generations and claim %+v, counted %+v",
			s.jobs.byName.Len(), len(isLiving), footprint, s.jobs.footprint)
	}
	for _, j := range s.jobs.byName.Values() {
		waitsInVain := slices.ContainsFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool {
			isGone := !isLiving[a.Generation] && s.byGeneration[a.Generation] == nil
			return isGone || s.awaitsLostPart(j, a)
		})
		hasEarlyTasks := j.isArray() && j.hasWorlds() && j.roles[0].askingTasks() == 0 && s.follows(jobsMayBeDeferred)
		eitherRunsOrWaits := j.hasWorlds() != j.awaitsOthers() || hasEarlyTasks
		isStuck := waitsInVain || s.awaitsLostNamesake(j, isLiving) || !eitherRunsOrWaits
		if isStuck && !j.hasEnded() {
			return fmt.Errorf("job %s is %s, but must either have worlds or wait for a living one",
				j.name(), StatusName(j.rec.Condition.Status))
		}
	}
	return nil
}

// agreesWithJob reports whether a living world and its job agree. A world without a job must have
// none of the fields of a replica, and no name that belongs to a job.
func (s *State) agreesWithJob(w *world) bool {
	r, position := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Replica == nil &&
			!w.rec.AwaitsRoles &&
			w.rec.Regrouping == 0 &&
			s.jobWithName(w.rec.World) == nil
	}
	j := r.job
	indexed, _ := r.worlds.Get(position)
	isInRole := position < r.size
	isWanted := isInRole && r.outcomeAt(position).kind == noOutcome && !j.isEnding() && !j.isRestarting()
	awaitsFirstHosts := w.places.Len() == 0 && len(w.vacant) > 0
	return indexed == w &&
		!j.hasEnded() &&
		w.rec.Team == j.rec.Team &&
		w.rec.Spec.GetExec() != nil &&
		(isInRole || w.rec.Dismissed) &&
		w.rec.World == ReplicaName(j.rec.Spec, r.spec(), w.rec.Replica.Number) &&
		(isWanted || w.rec.End != nil) &&
		r.queued.Contains(position) == awaitsFirstHosts
}

// checkRequestTable checks the order, the index, the bounds and the size of the stored answers.
func (s *State) checkRequestTable() error {
	if len(s.requests.byID) != len(s.requests.byAge) {
		return fmt.Errorf("%d requests by id, %d by age", len(s.requests.byID), len(s.requests.byAge))
	}
	lastNumber := uint64(0)
	bytes := 0
	for _, r := range s.requests.byAge {
		if r.Number <= lastNumber || r.Number > s.core.Number || s.requests.byID[string(r.Id)] != r {
			return fmt.Errorf("request %d follows %d, the number is %d, or another request has its id",
				r.Number, lastNumber, s.core.Number)
		}
		if len(r.Id) > MaxName || !s.arePast(r.ClockNs) {
			return fmt.Errorf("request %d: %w", r.Number, errBounds)
		}
		lastNumber = r.Number
		bytes += len(r.Outcome)
	}
	if bytes != s.requests.bytes {
		return fmt.Errorf("the answers to requests have %d bytes, counted %d", bytes, s.requests.bytes)
	}
	return nil
}

// checkEvents checks every ring of events. Only a living or ended world may have a ring.
func (s *State) checkEvents() error {
	hasEnded := map[uint64]bool{} // by generation
	for _, rec := range s.ended {
		hasEnded[rec.Generation] = true
	}
	for generation, ring := range sorted(s.events.worlds) {
		if !hasEnded[generation] && s.byGeneration[generation] == nil {
			return fmt.Errorf("there are events of generation %d, which is unknown", generation)
		}
		if err := s.checkRing(ring, generation); err != nil {
			return err
		}
	}
	return s.checkRing(s.events.cluster, 0)
}

// checkRing checks the ring of a world, or with generation 0 the ring of the cluster. The positions
// and the numbers of its events must ascend.
func (s *State) checkRing(ring []*musterv1.Event, generation uint64) error {
	var previousNumber, previousPosition uint64
	for _, e := range ring {
		position := positionOf(e, generation)
		if position <= previousPosition || position > e.Number {
			return fmt.Errorf("event %d of generation %d is at position %d after %d",
				e.Number, e.Generation, position, previousPosition)
		}
		isOfOtherWorld := generation != 0 && e.Generation != generation
		if e.Number <= previousNumber || e.Number > s.core.Number || isOfOtherWorld {
			return fmt.Errorf("event %d of generation %d follows %d, and the number is %d",
				e.Number, e.Generation, previousNumber, s.core.Number)
		}
		if !fits(e, 6*MaxName+2*maxText+maxEventRanks) || !s.arePast(e.ClockNs) {
			return fmt.Errorf("event %d: %w", e.Number, errBounds)
		}
		previousNumber, previousPosition = e.Number, position
	}
	return nil
}
