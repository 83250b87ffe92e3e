package fsm

import (
	"cmp"
	"iter"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file stores members: their records, the tables of those, and the index of pending orders.
//
// Every member has a record. Workers and hosts are stored alike, since the pool is a world whose
// members are hosts. Such a world maps each rank to a slot, and the slot indexes three columns:
//
//	State.recs        the record
//	State.lastReport  the clock at the last report; most reports change nothing else
//	State.alive       the incarnation if the member is Alive, else 0; it saves reading the record
//
// A Detached member has no world and no slot. Its record is in State.detached.
//
// A stored record never changes. A rule clones it, calls setters on the clone, and stores the clone
// with putMember, replaceMember or putDetached. These functions and their counterparts dropMember
// and dropDetached feed the digest, and report changed addresses to the leader. For a member of a
// world they also keep the counts of that world, and touch it.
//
// The health of a member falls into four groups:
//
//	health                      predicate       meaning
//	unspecified                 !hasBegun       a hosted rank that does not count as started yet
//	Alive                       isAlive         it lives, though its actors may have failed
//	Expired, ConnectionFailure  isLost          the cluster has given it up; it may return
//	Completed, Failed, Stopped  hasFinalHealth  this incarnation has ended
//
// A hosted rank also has the state of its run (rules_member_runs.go), which changes independently.
// store_check.go verifies the counts and the indexes against the records.

// record is a host, a worker or a Detached member, as the state stores it. Readers may keep a
// record without a lock. So call setters only on a record that is not stored yet.
//
// There may be a million records. As protobuf messages they would take three times the memory. The
// 80 bytes of this struct are a size class of Go's allocator. State files and the digest use
// protobuf's encoding, see appendMember.
type record struct {
	worldName     *string // interned; nil for a host
	incarnation   uint64
	timeouts      *musterv1.Timeouts // shared with the world
	extra         *extras            // nil if all extras are zero
	machineName   *string            // interned; nil if the name is empty
	texts         string             // the key, the address and the nonce, in one allocation
	order         uint64             // the spawn order of a hosted rank; 0 while it is not due
	rank          uint32             // for a host, its number
	health        musterv1.Health
	keyLength     uint16 // the key is the start of texts
	nonceLength   uint16 // the nonce is the end of texts
	joinMode      uint8  // the musterv1.Mode
	greeted       bool   // a session has sent a hello for the member
	programJoined bool   // the program of a hosted rank has joined as that rank
	runState      uint8  // the musterv1.Assignment_State of a hosted rank; 0 for other members
}

// extras are the fields of a record that few members use.
type extras struct {
	labels            []*musterv1.Label
	cause             string                  // why the member has its health
	team              string                  // of a Detached member
	failedActors      []*musterv1.FailedActor // in the order of compareActors
	failedActorCount  uint32                  // maxFailedActors+1 if more have failed than are listed
	imageWait         uint8                   // the musterv1.Assignment_ImageWait of a hosted rank
	sinceMs           int64                   // the wall time since which the member is not Alive
	highestOrder      uint64                  // the highest order that the member has accepted
	joinOrLeaveNumber uint64                  // see setProgramJoined
	exit              *musterv1.Exit          // of a hosted rank
	progress          *musterv1.Progress      // of a hosted rank
}

// newRecord returns a record with a new incarnation. It has no health yet.
func (s *State) newRecord(m id.Seat, mode musterv1.Mode, timeouts *musterv1.Timeouts) *record {
	return &record{
		worldName:   s.shared.pointer(m.World),
		rank:        m.Rank,
		incarnation: s.draw(),
		joinMode:    uint8(mode),
		timeouts:    timeouts,
	}
}

// recordOf converts a message, which must have a seat and an incarnation. It omits the time of the
// last report, which is not part of a record.
func (i *interner) recordOf(p *musterv1.ProcRecord) *record {
	i.internLabels(p.Labels)
	r := &record{
		worldName:   i.pointer(p.Proc.World),
		rank:        p.Proc.Rank,
		incarnation: p.Proc.Incarnation,
		machineName: i.pointer(p.Machine),
		joinMode:    uint8(p.Mode),
		health:      p.Health,
		timeouts:    p.Timeouts,
		greeted:     p.Greeted,
	}
	r.setTexts(p.Key, p.Address, p.Nonce)
	r.setExtras(extras{
		labels:           p.Labels,
		cause:            p.Cause,
		team:             p.Team,
		failedActors:     p.FailedActors,
		failedActorCount: p.FailedActorCount,
		highestOrder:     p.HighestOrder,
		progress:         p.Progress,
		sinceMs:          p.SinceUnixMs,
	})
	r.setAssignment(p.Assignment)
	return r
}

// clone returns a copy that may be changed. The copy shares the extras until a setter replaces
// them.
func (r *record) clone() *record {
	c := *r
	return &c
}

// The identity of a member.

func (r *record) seat() id.Seat { return id.Seat{World: r.world(), Role: r.role(), Rank: r.rank} }

// ref returns a new reference to r; nil if r is nil.
func (r *record) ref() *musterv1.ProcRef {
	if r == nil {
		return nil
	}
	return r.seat().Ref(r.incarnation)
}

// role returns the role, which is not stored: only hosts have no name of a world.
func (r *record) role() musterv1.Role {
	if r.worldName == nil {
		return musterv1.Role_ROLE_HOST
	}
	return musterv1.Role_ROLE_WORKER
}

func (r *record) mode() musterv1.Mode { return musterv1.Mode(r.joinMode) }

func (r *record) world() string { return internedString(r.worldName) }

func (r *record) machine() string { return internedString(r.machineName) }

func (r *record) key() string { return r.texts[:r.keyLength] }

func (r *record) address() string { return r.texts[r.keyLength : len(r.texts)-int(r.nonceLength)] }

// nonce returns the nonce of the join that has made the record. A hosted rank has none unless its
// program has joined.
func (r *record) nonce() string { return r.texts[len(r.texts)-int(r.nonceLength):] }

// joinedWith reports whether a join with this nonce has made the record.
func (r *record) joinedWith(nonce []byte) bool { return len(nonce) > 0 && r.nonce() == string(nonce) }

func (r *record) setTexts(key, address string, nonce []byte) {
	r.texts = key + address + string(nonce)
	r.keyLength = uint16(len(key))
	r.nonceLength = uint16(len(nonce))
}

// The health of a member.

// hasBegun reports whether a member has a health. A hosted rank has none until it starts, joins, is
// lost or ends. With `ready: join` its start does not count.
func hasBegun(rec *record) bool { return rec.health != musterv1.Health_HEALTH_UNSPECIFIED }

// isAlive reports whether r is Alive. It returns false if r is nil.
func (r *record) isAlive() bool { return r != nil && r.health == musterv1.Health_HEALTH_ALIVE }

// isLost reports whether the cluster has given a member up because it did not respond. The program
// may still run, and the exit that its host reports later replaces this health.
func isLost(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_EXPIRED || rec.health == musterv1.Health_HEALTH_CONNECTION_FAILURE
}

// hasFinalHealth reports whether a member is Completed, Failed or Stopped.
func hasFinalHealth(rec *record) bool { return hasBegun(rec) && !rec.isAlive() && !isLost(rec) }

// isHealthy reports whether a member is Alive without failed actors, or Completed.
func isHealthy(rec *record) bool {
	if rec.health == musterv1.Health_HEALTH_ALIVE {
		return rec.failedActorCount() == 0
	}
	return rec.health == musterv1.Health_HEALTH_COMPLETED
}

// isSupervised reports whether the health of a member counts: it has begun, and is not Detached.
func isSupervised(rec *record) bool {
	return rec.mode() != musterv1.Mode_MODE_DETACHED && hasBegun(rec)
}

// speaksForItself reports whether a member has joined. That holds for all members but the hosted
// ranks whose programs have not joined. Their hosts speak for them.
func speaksForItself(rec *record) bool { return !rec.isHosted() || rec.programJoined }

// hasLease reports whether a member must report to stay Alive.
func hasLease(rec *record) bool { return isSupervised(rec) && speaksForItself(rec) }

// countsForLive reports whether a member is one of the workers that its world needs to be Live.
func countsForLive(rec *record) bool {
	return rec.role() == musterv1.Role_ROLE_WORKER &&
		rec.mode() == musterv1.Mode_MODE_MANAGED_BY_SYSTEM && hasBegun(rec)
}

// setHealth sets the health and its cause. It clears sinceMs, which putMember then sets anew.
func (r *record) setHealth(health musterv1.Health, cause string) {
	r.health = health
	x := r.extras()
	x.cause = cause
	x.sinceMs = 0
	r.setExtras(x)
}

// The run of a hosted rank.

// isHosted reports whether r is a rank whose program a host runs, ran or will run. It returns false
// if r is nil.
func (r *record) isHosted() bool { return r != nil && r.runState != 0 }

// assigned returns the state of the run; 0 if r is nil or not hosted.
func (r *record) assigned() musterv1.Assignment_State {
	if r == nil {
		return 0
	}
	return musterv1.Assignment_State(r.runState)
}

func (r *record) setAssigned(state musterv1.Assignment_State) { r.runState = uint8(state) }

// isRunning reports whether a host has accepted the order to run r, and the run has not ended. It
// returns false if r is nil.
func (r *record) isRunning() bool {
	return r.assigned() == musterv1.Assignment_STATE_ACCEPTED || r.assigned() == musterv1.Assignment_STATE_STARTED
}

// spawnedBy returns the spawn order of the run; 0 if r is nil or has no such order.
func (r *record) spawnedBy() uint64 {
	if r == nil {
		return 0
	}
	return r.order
}

// setProgramJoined notes that the program begins or ceases to speak for its rank, at a number of
// the state. Joins that were issued before that number are stale.
func (r *record) setProgramJoined(joined bool, number uint64) {
	r.programJoined = joined
	x := r.extras()
	x.joinOrLeaveNumber = number
	r.setExtras(x)
}

// setExit ends the run with an exit. It does not change the health.
func (r *record) setExit(exit *musterv1.Exit) {
	r.setAssigned(musterv1.Assignment_STATE_ENDED)
	x := r.extras()
	x.exit = exit
	r.setExtras(x)
}

// imageWait returns why the run may not start yet (rules_world_image_wait.go). r may be nil.
func (r *record) imageWait() musterv1.Assignment_ImageWait {
	if r == nil || r.extra == nil {
		return notWaiting
	}
	return musterv1.Assignment_ImageWait(r.extra.imageWait)
}

func (r *record) setImageWait(wait musterv1.Assignment_ImageWait) {
	x := r.extras()
	x.imageWait = uint8(wait)
	r.setExtras(x)
}

// canAwaitImage reports whether the run has an order, and has neither started nor begun.
func (r *record) canAwaitImage() bool {
	return r.isHosted() && r.order != 0 && r.assigned() < musterv1.Assignment_STATE_STARTED && !hasBegun(r)
}

// assignment returns the run as a message; nil if r is not hosted.
func (r *record) assignment() *musterv1.Assignment {
	if !r.isHosted() {
		return nil
	}
	x := r.extras()
	return &musterv1.Assignment{
		State:       r.assigned(),
		Order:       r.order,
		Claimed:     r.programJoined,
		ClaimNumber: x.joinOrLeaveNumber,
		Exit:        x.exit,
		ImageWait:   r.imageWait(),
	}
}

// setAssignment sets the run from a message, which is nil for a member that is not hosted.
func (r *record) setAssignment(a *musterv1.Assignment) {
	r.order = a.GetOrder()
	r.programJoined = a.GetClaimed()
	r.setAssigned(a.GetState())
	x := r.extras()
	x.joinOrLeaveNumber = a.GetClaimNumber()
	x.exit = a.GetExit()
	x.imageWait = uint8(a.GetImageWait())
	r.setExtras(x)
}

// The extras. Clones share them, so each setter changes a copy and stores that.

// extras returns a copy of the extras of r.
func (r *record) extras() extras {
	if r.extra == nil {
		return extras{}
	}
	return *r.extra
}

// setExtras replaces the extras of r. It allocates only if one of them is not zero.
func (r *record) setExtras(x extras) {
	r.extra = nil
	if !x.empty() {
		kept := x // taking the address of x would allocate on each call
		r.extra = &kept
	}
}

// empty reports whether all fields are zero. A field that is missing here can get lost.
func (x *extras) empty() bool {
	return len(x.labels) == 0 &&
		x.cause == "" &&
		x.team == "" &&
		len(x.failedActors) == 0 &&
		x.failedActorCount == 0 &&
		x.imageWait == 0 &&
		x.sinceMs == 0 &&
		x.highestOrder == 0 &&
		x.joinOrLeaveNumber == 0 &&
		x.exit == nil &&
		x.progress == nil
}

func (r *record) labels() []*musterv1.Label { return r.extras().labels }

func (r *record) cause() string { return r.extras().cause }

func (r *record) failedActors() []*musterv1.FailedActor { return r.extras().failedActors }

func (r *record) failedActorCount() uint32 { return r.extras().failedActorCount }

func (r *record) highestOrder() uint64 { return r.extras().highestOrder }

func (r *record) setLabels(labels []*musterv1.Label) {
	x := r.extras()
	x.labels = labels
	r.setExtras(x)
}

func (r *record) setTeam(team string) {
	x := r.extras()
	x.team = team
	r.setExtras(x)
}

func (r *record) setSince(unixMs int64) {
	x := r.extras()
	x.sinceMs = unixMs
	r.setExtras(x)
}

func (r *record) setFailedActors(actors []*musterv1.FailedActor, count uint32) {
	x := r.extras()
	x.failedActors, x.failedActorCount = actors, count
	r.setExtras(x)
}

func (r *record) setHighestOrder(order uint64) {
	x := r.extras()
	x.highestOrder = order
	r.setExtras(x)
}

func (r *record) setProgress(p *musterv1.Progress) {
	x := r.extras()
	x.progress = p
	r.setExtras(x)
}

// The tables of members.

// Slot is the index of a member in this State's tables. Slots differ between replicas and never
// enter the log.
type Slot uint32

// worldOrPool returns the world of a seat, which for a host is the pool. It returns nil if there is
// no such world.
func (s *State) worldOrPool(m id.Seat) *world {
	switch {
	case m.Role != musterv1.Role_ROLE_HOST:
		return s.worlds[m.World]
	case m.World == "":
		return s.pool.members
	default:
		return nil // the seat of a host never names a world
	}
}

// lookup returns the worker or the host in a seat. The record is nil if the seat is vacant, or if
// its holder is Detached.
func (s *State) lookup(m id.Seat) (Slot, *record) {
	w := s.worldOrPool(m)
	if w == nil {
		return 0, nil
	}
	slot, ok := w.members.at(m.Rank)
	if !ok {
		return 0, nil
	}
	return slot, s.recs.at(slot)
}

// holder returns the record of the member in a seat, Detached or not; nil if the seat is vacant.
func (s *State) holder(m id.Seat) *record {
	if _, rec := s.lookup(m); rec != nil {
		return rec
	}
	return s.detached[m]
}

// putMember stores the record of a member of w, and the clock at its last report. If the member is
// lost or has ended, and rec does not say since when, putMember adds the present wall time. It also
// ends the wait for an image once the run is beyond that.
func (s *State) putMember(w *world, rec *record, lastReport int64) Slot {
	if hasBegun(rec) && !rec.isAlive() && rec.extras().sinceMs == 0 {
		rec.setSince(s.entry.wallMs)
	}
	if rec.imageWait() != notWaiting && !rec.canAwaitImage() {
		rec.setImageWait(notWaiting)
	}
	slot, before := s.storeMember(w, rec, lastReport)
	s.touch(w)
	if changesAddress(before, rec) {
		s.announceAddress(rec)
	}
	s.entry.digest.member(rec)
	return slot
}

// replaceMember is putMember for the member in a slot. It keeps the time of the last report, so it
// does not renew the lease.
func (s *State) replaceMember(w *world, slot Slot, rec *record) {
	s.putMember(w, rec, s.lastReport.at(slot))
}

// storeMember updates the tables and the counts, which is the part of putMember that loading needs,
// too. It returns the slot, and the record that it has replaced; nil if the seat was vacant.
func (s *State) storeMember(w *world, rec *record, lastReport int64) (slot Slot, before *record) {
	slot, present := w.members.at(rec.rank)
	switch {
	case present:
		before = s.recs.at(slot)
		s.countMember(w, before, -1)
	case len(s.free) > 0:
		slot = s.free[len(s.free)-1]
		s.free = s.free[:len(s.free)-1]
	default:
		slot = s.recs.add(nil)
		s.lastReport.add(0)
		s.alive = append(s.alive, 0)
	}
	w.members.set(rec.rank, slot)
	s.recs.set(slot, rec)
	s.lastReport.set(slot, lastReport)
	s.alive[slot] = aliveIncarnation(rec)
	s.countMember(w, rec, +1)
	return slot, before
}

// dropMember removes a member of w, and frees its slot. It also removes the pending orders to the
// member, and a pending order to start it.
func (s *State) dropMember(w *world, slot Slot) {
	rec := s.recs.at(slot)
	m := rec.seat()
	s.touch(w)
	s.countMember(w, rec, -1)
	w.members.drop(m.Rank)
	s.recs.set(slot, nil)
	s.lastReport.set(slot, 0)
	s.alive[slot] = 0
	s.free = append(s.free, slot)
	s.setPending(m, nil)
	s.cancelSpawn(w, rec)
	s.announceAddress(rec)
	s.entry.digest.dropped("proc", rec.ref())
}

// countMember adds a member to the counts of its world if by is +1, and removes it if by is -1. The
// counts let a world be settled without a visit of its members.
func (s *State) countMember(w *world, rec *record, by int) {
	countIf := func(counter *uint32, applies bool) {
		if applies {
			*counter = uint32(int(*counter) + by)
		}
	}
	healthy := isHealthy(rec)
	isLostRun := rec.isHosted() && isLost(rec)
	countIf(&w.failed, rec.role() == musterv1.Role_ROLE_WORKER && rec.health == musterv1.Health_HEALTH_FAILED)
	countIf(&w.lost, isLostRun)
	countIf(&w.hostless, isLostRun && !rec.programJoined)
	countIf(&w.image.fetching, rec.imageWait() == fetchingImage)
	countIf(&w.image.fetched, rec.imageWait() == fetchedImage)
	if rec.isAlive() {
		countIf(&w.alive.all, true)
		countIf(&w.alive.started, rec.assigned() == musterv1.Assignment_STATE_STARTED)
		countIf(&w.alive.withFailedActors, !healthy)
	}
	countIf(&w.supervised, isSupervised(rec))
	if isSupervised(rec) && !healthy {
		isHostThatLeft := rec.role() == musterv1.Role_ROLE_HOST && rec.health == musterv1.Health_HEALTH_STOPPED
		countIf(&s.unhealthy, !isHostThatLeft)
		if by > 0 {
			w.unhealthy.Insert(rec.rank)
		} else {
			w.unhealthy.Delete(rec.rank)
		}
	}
	if countsForLive(rec) {
		countIf(&w.joined, true)
		countIf(&w.healthy, healthy)
		countIf(&w.completed, rec.health == musterv1.Health_HEALTH_COMPLETED)
	}
}

// putDetached stores the record of a Detached member.
func (s *State) putDetached(rec *record) {
	if changesAddress(s.detached[rec.seat()], rec) {
		s.announceAddress(rec)
	}
	s.storeDetached(rec)
	s.entry.digest.detached(rec)
}

// storeDetached updates the tables, which is the part of putDetached that loading needs, too.
func (s *State) storeDetached(rec *record) {
	s.detached[rec.seat()] = rec
	s.detachedInOrder.Set(rec.seat())
}

// dropDetached removes the Detached member in a seat, and its pending orders. It notes the number
// of the removal, so that older joins are stale.
func (s *State) dropDetached(m id.Seat) {
	rec := s.detached[m]
	delete(s.detached, m)
	s.detachedInOrder.Delete(m)
	s.setPending(m, nil)
	s.core.LastDetachedRemoval = s.core.Number
	s.announceAddress(rec)
	s.entry.digest.dropped("detached", rec.ref())
}

// Members can subscribe to the addresses of workers, so the leader must learn of each change.

// changesAddress reports whether a record gives its seat another address or incarnation. The
// earlier record is nil if the seat was vacant.
func changesAddress(before, after *record) bool {
	return before == nil || before.incarnation != after.incarnation || before.address() != after.address()
}

// announceAddress reports to the leader that the address or the incarnation in the seat of rec has
// changed. It ignores hosts.
func (s *State) announceAddress(rec *record) {
	if rec.role() != musterv1.Role_ROLE_HOST {
		s.entry.effects.Moved = append(s.entry.effects.Moved, rec.ref())
	}
}

// announceWorldAddresses is announceAddress for all workers of a world that gets its spec or ends.
// It does nothing unless that spec has an address.
func (s *State) announceWorldAddresses(rec *musterv1.WorldRecord) {
	if rec.Spec.GetAddress() != "" {
		s.entry.effects.MovedWorlds = append(s.entry.effects.MovedWorlds, rec.World)
	}
}

// An order is pending until its addressee has accepted it. State.pending lists the pending orders
// of each addressee, ascending. They follow from the records of hosted ranks and of stop targets
// (rules_member_orders.go), so this index is neither saved nor part of the digest.

// pendingOrder is an entry of State.pending. It points at the record from which the order follows.
type pendingOrder struct {
	id        uint64
	dueNs     int64 // the clock when the order was scheduled
	kind      orderKind
	subject   id.Seat // the rank to start, or the target of the stop
	operation uint64  // the stop; 0 for orderSpawn
}

// orderKind is what an order tells its addressee to do.
type orderKind uint8

const (
	orderStop     orderKind = iota // the addressee stops itself
	orderStopRank                  // a host stops one of its ranks
	orderSpawn                     // a host starts one of its ranks
)

// comparePending orders pending orders by id, which puts the oldest first.
func comparePending(a, b pendingOrder) int { return cmp.Compare(a.id, b.id) }

// setPending replaces the pending orders of an addressee, and keeps State.pendingCount.
func (s *State) setPending(addressee id.Seat, orders []pendingOrder) {
	s.pendingCount += len(orders) - len(s.pending[addressee])
	if len(orders) == 0 {
		delete(s.pending, addressee)
		return
	}
	s.pending[addressee] = orders
}

// loadPending adds an order while a state is loaded. Records are not loaded in the order of these
// ids, so the caller must call sortPending afterwards.
func (s *State) loadPending(addressee id.Seat, order pendingOrder) {
	s.setPending(addressee, append(s.pending[addressee], order))
}

// sortPending sorts the pending orders of each addressee.
func (s *State) sortPending() {
	for _, orders := range unsorted(nil, s.pending) {
		slices.SortFunc(orders, comparePending)
	}
}

// unhealthyMembers yields the supervised members that are unhealthy, in order of rank.
func (w *world) unhealthyMembers() iter.Seq2[uint32, Slot] {
	return func(yield func(uint32, Slot) bool) {
		w.unhealthy.Scan(func(rank uint32) bool {
			slot, _ := w.members.at(rank)
			return yield(rank, slot)
		})
	}
}
