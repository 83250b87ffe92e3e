package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// record is a member of a world, or a Detached member, as the state stores it. The state replaces
// records and never changes them, so readers may keep one without a lock. Call setters only on a
// record that is not stored yet.
//
// There may be a million records. As protobuf messages they would take three times the memory. The
// 80 bytes of this struct are a size class of Go's allocator. State files and the digest use
// protobuf's encoding, see appendMember.
type record struct {
	worldName   *string // interned, like machineName; nil: a host
	incarnation uint64
	timeouts    *musterv1.Timeouts // shared with the world
	extra       *extras            // nil: none
	machineName *string            // nil: empty
	texts       string             // the key, the address and the nonce
	order       uint64             // the spawn order of a hosted rank; 0 while it is not due
	rank        uint32
	health      musterv1.Health
	keyLength   uint16
	nonceLength uint16
	joinMode    uint8 // the musterv1.Mode
	greeted     bool  // a session has said hello for it
	claimed     bool  // the program of a hosted rank has joined by itself
	run         uint8 // the musterv1.Assignment_State of a hosted rank; 0: no host runs it
}

// extras are the fields that few members use.
type extras struct {
	labels           []*musterv1.Label
	cause            string
	team             string // of a Detached member
	failedActors     []*musterv1.FailedActor
	failedActorCount uint32
	sinceMs          int64          // wall time since which it is no longer alive
	highestOrder     uint64         // that the member has accepted
	claimNumber      uint64         // as Assignment.claim_number
	exit             *musterv1.Exit // of a hosted rank
	progress         *musterv1.Progress
}

func (x *extras) empty() bool {
	return len(x.labels) == 0 && x.cause == "" && x.team == "" && len(x.failedActors) == 0 && x.failedActorCount == 0 &&
		x.sinceMs == 0 && x.highestOrder == 0 && x.claimNumber == 0 && x.exit == nil && x.progress == nil
}

// newRecord returns a record with a new incarnation.
func (s *State) newRecord(m id.Seat, mode musterv1.Mode, timeouts *musterv1.Timeouts) *record {
	return &record{
		worldName: s.shared.pointer(m.World), rank: m.Rank, incarnation: s.draw(), joinMode: uint8(mode), timeouts: timeouts,
	}
}

// clone returns a copy that may be changed.
func (r *record) clone() *record {
	c := *r
	return &c
}

// isHosted reports whether r is a rank whose program a host runs, ran or will run. It returns false
// if r is nil.
func (r *record) isHosted() bool { return r != nil && r.run != 0 }

// assigned returns the state of a hosted rank's run; 0 if r is nil or not hosted.
func (r *record) assigned() musterv1.Assignment_State {
	if r == nil {
		return 0
	}
	return musterv1.Assignment_State(r.run)
}

func (r *record) setAssigned(state musterv1.Assignment_State) { r.run = uint8(state) }

// isRunning reports whether a host has accepted to run the rank and has not reported its end.
func (r *record) isRunning() bool {
	return r.assigned() == musterv1.Assignment_STATE_ACCEPTED || r.assigned() == musterv1.Assignment_STATE_STARTED
}

// spawnedBy returns the spawn order of a hosted rank; 0 if there is none.
func (r *record) spawnedBy() uint64 {
	if r == nil {
		return 0
	}
	return r.order
}

// assignment returns the run as a message; nil if r is not hosted.
func (r *record) assignment() *musterv1.Assignment {
	if !r.isHosted() {
		return nil
	}
	x := r.extras()
	return &musterv1.Assignment{State: r.assigned(), Order: r.order, Claimed: r.claimed, ClaimNumber: x.claimNumber, Exit: x.exit}
}

func (r *record) setAssignment(a *musterv1.Assignment) {
	r.order, r.claimed = a.GetOrder(), a.GetClaimed()
	r.setAssigned(a.GetState())
	x := r.extras()
	x.claimNumber, x.exit = a.GetClaimNumber(), a.GetExit()
	r.setExtras(x)
}

// setClaimed notes that a program begins or ceases to speak for the rank, at a number.
func (r *record) setClaimed(claimed bool, number uint64) {
	r.claimed = claimed
	x := r.extras()
	x.claimNumber = number
	r.setExtras(x)
}

func (r *record) setExit(exit *musterv1.Exit) {
	r.setAssigned(musterv1.Assignment_STATE_ENDED)
	x := r.extras()
	x.exit = exit
	r.setExtras(x)
}

func (r *record) seat() id.Seat { return id.Seat{World: r.world(), Role: r.role(), Rank: r.rank} }

// ref returns a new reference to r; nil if r is nil.
func (r *record) ref() *musterv1.ProcRef {
	if r == nil {
		return nil
	}
	return r.seat().Ref(r.incarnation)
}

// role returns the role. Only hosts belong to no world.
func (r *record) role() musterv1.Role {
	if r.worldName == nil {
		return musterv1.Role_ROLE_HOST
	}
	return musterv1.Role_ROLE_WORKER
}

func (r *record) mode() musterv1.Mode { return musterv1.Mode(r.joinMode) }

func (r *record) world() string { return pointedAt(r.worldName) }

func (r *record) machine() string { return pointedAt(r.machineName) }

func (r *record) key() string { return r.texts[:r.keyLength] }

func (r *record) address() string { return r.texts[r.keyLength : len(r.texts)-int(r.nonceLength)] }

// nonce returns the nonce of the join that made the record. A rank that no program has claimed has
// none.
func (r *record) nonce() string { return r.texts[len(r.texts)-int(r.nonceLength):] }

func (r *record) setTexts(key, address string, nonce []byte) {
	r.texts, r.keyLength, r.nonceLength = key+address+string(nonce), uint16(len(key)), uint16(len(nonce))
}

// isAlive returns false if r is nil.
func (r *record) isAlive() bool { return r != nil && r.health == musterv1.Health_HEALTH_ALIVE }

func (r *record) extras() extras {
	if r.extra == nil {
		return extras{}
	}
	return *r.extra
}

func (r *record) setExtras(x extras) {
	r.extra = nil
	if !x.empty() {
		kept := x // taking the address of x would allocate on each call
		r.extra = &kept
	}
}

func (r *record) labels() []*musterv1.Label { return r.extras().labels }

func (r *record) cause() string { return r.extras().cause }

func (r *record) failedActors() []*musterv1.FailedActor { return r.extras().failedActors }

func (r *record) failedActorCount() uint32 { return r.extras().failedActorCount }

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

func (r *record) setHealth(health musterv1.Health, cause string) {
	r.health = health
	x := r.extras()
	x.cause, x.sinceMs = cause, 0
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

func (r *record) highestOrder() uint64 { return r.extras().highestOrder }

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

// joinedWith reports whether a join with this nonce made the record.
func (r *record) joinedWith(nonce []byte) bool { return len(nonce) > 0 && r.nonce() == string(nonce) }

// recordOf converts a message that has a seat and an incarnation. It omits the time of the last
// report.
func (i *interner) recordOf(p *musterv1.ProcRecord) *record {
	i.labels(p.Labels)
	r := &record{
		worldName: i.pointer(p.Proc.World), rank: p.Proc.Rank, incarnation: p.Proc.Incarnation,
		machineName: i.pointer(p.Machine), joinMode: uint8(p.Mode), health: p.Health, timeouts: p.Timeouts, greeted: p.Greeted,
	}
	r.setTexts(p.Key, p.Address, p.Nonce)
	r.setExtras(extras{labels: p.Labels, cause: p.Cause, team: p.Team, failedActors: p.FailedActors, failedActorCount: p.FailedActorCount, highestOrder: p.HighestOrder, progress: p.Progress, sinceMs: p.SinceUnixMs})
	r.setAssignment(p.Assignment)
	return r
}

// Slot is the index of a member in this State's tables. Slots differ between replicas and never
// enter the log.
type Slot uint32

// home returns the world of a seat, or for a host the pool; nil if there is no such world.
func (s *State) home(m id.Seat) *world {
	switch {
	case m.Role != musterv1.Role_ROLE_HOST:
		return s.worlds[m.World]
	case m.World == "":
		return s.pool.members
	}
	return nil
}

// lookup returns a proc or a host; nil if its seat is vacant.
func (s *State) lookup(m id.Seat) (Slot, *record) {
	w := s.home(m)
	if w == nil {
		return 0, nil
	}
	slot, ok := w.members.at(m.Rank)
	if !ok {
		return 0, nil
	}
	return slot, s.recs.at(slot)
}

// putMember stores the record of a member, and the time of its last report.
func (s *State) putMember(w *world, rec *record, lastReport int64) Slot {
	if hasBegun(rec) && !rec.isAlive() && rec.extras().sinceMs == 0 {
		rec.setSince(s.entry.wallMs)
	}
	slot, before := s.storeMember(w, rec, lastReport)
	s.touch(w)
	if hasMoved(before, rec) {
		s.moved(rec)
	}
	s.entry.digest.member(rec)
	return slot
}

// storeMember is the part of putMember that loading needs, too.
func (s *State) storeMember(w *world, rec *record, lastReport int64) (slot Slot, before *record) {
	slot, present := w.members.at(rec.rank)
	switch {
	case present:
		before = s.recs.at(slot)
		s.count(w, before, -1)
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
	s.count(w, rec, +1)
	return slot, before
}

// replaceMember stores the new record of the member in a slot.
func (s *State) replaceMember(w *world, slot Slot, rec *record) {
	s.putMember(w, rec, s.lastReport.at(slot))
}

// dropMember removes a member.
func (s *State) dropMember(w *world, slot Slot) {
	rec := s.recs.at(slot)
	m := rec.seat()
	s.touch(w)
	s.count(w, rec, -1)
	w.members.drop(m.Rank)
	s.recs.set(slot, nil)
	s.lastReport.set(slot, 0)
	s.alive[slot] = 0
	s.free = append(s.free, slot)
	s.setPending(m, nil)
	s.cancelSpawn(w, rec)
	s.moved(rec)
	s.entry.digest.dropped("proc", rec.ref())
}

// count adds a member to the counts of its world, or removes it. by is +1 or -1.
func (s *State) count(w *world, rec *record, by int) {
	add := func(n *uint32, yes bool) {
		if yes {
			*n = uint32(int(*n) + by)
		}
	}
	healthy := isHealthy(rec)
	add(&w.failed, rec.role() == musterv1.Role_ROLE_WORKER && rec.health == musterv1.Health_HEALTH_FAILED)
	add(&w.lost, rec.isHosted() && isLost(rec))
	add(&w.hostless, rec.isHosted() && isLost(rec) && !rec.claimed)
	if rec.isAlive() {
		add(&w.alive.all, true)
		add(&w.alive.started, rec.assigned() == musterv1.Assignment_STATE_STARTED)
		add(&w.alive.withFailedActors, !healthy)
	}
	add(&w.supervised, isSupervised(rec))
	if isSupervised(rec) && !healthy {
		add(&s.unhealthy, true)
		if by > 0 {
			w.unhealthy.Insert(rec.rank)
		} else {
			w.unhealthy.Delete(rec.rank)
		}
	}
	if countsForLive(rec) {
		add(&w.joined, true)
		add(&w.healthy, healthy)
		add(&w.completed, rec.health == musterv1.Health_HEALTH_COMPLETED)
	}
}

// countsForLive reports whether a member is one of the workers that a world wants.
func countsForLive(rec *record) bool {
	return rec.role() == musterv1.Role_ROLE_WORKER && rec.mode() == musterv1.Mode_MODE_MANAGED_BY_SYSTEM && hasBegun(rec)
}

func isSupervised(rec *record) bool {
	return rec.mode() != musterv1.Mode_MODE_DETACHED && hasBegun(rec)
}

// hasBegun reports whether a rank was started. Until then it has no health.
func hasBegun(rec *record) bool { return rec.health != musterv1.Health_HEALTH_UNSPECIFIED }

// hasLease reports whether a member must report to stay alive. The host of a rank reports for it,
// unless its program has joined by itself.
func hasLease(rec *record) bool { return isSupervised(rec) && (!rec.isHosted() || rec.claimed) }

// isHealthy reports whether a member is Alive without failed actors, or Completed.
func isHealthy(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_ALIVE && rec.failedActorCount() == 0 ||
		rec.health == musterv1.Health_HEALTH_COMPLETED
}

func (s *State) putDetached(rec *record) {
	if hasMoved(s.detached[rec.seat()], rec) {
		s.moved(rec)
	}
	s.keepDetached(rec)
	s.entry.digest.detached(rec)
}

// keepDetached is the part of putDetached that loading needs, too.
func (s *State) keepDetached(rec *record) {
	s.detached[rec.seat()] = rec
	s.inOrder.Set(rec.seat())
}

func (s *State) dropDetached(m id.Seat) {
	rec := s.detached[m]
	delete(s.detached, m)
	s.inOrder.Delete(m)
	s.setPending(m, nil)
	s.core.LastDetachedRemoval = s.core.Number
	s.moved(rec)
	s.entry.digest.dropped("detached", rec.ref())
}

// An order is pending until its addressee has accepted it. Pending orders follow from other
// records: a hosted rank whose start the host has not accepted, and a target of a running stop that
// has not accepted its order. State.pending is their index, by addressee.

// pendingOrder points at what an order is about.
type pendingOrder struct {
	id        uint64
	dueNs     int64
	kind      orderKind
	subject   id.Seat // the rank to start, or the target of the stop
	operation uint64  // of a stop
}

type orderKind uint8

const (
	orderStop     orderKind = iota // the addressee stops itself
	orderStopRank                  // a host stops one of its ranks
	orderSpawn                     // a host starts one of its ranks
)

func comparePending(a, b pendingOrder) int { return cmp.Compare(a.id, b.id) }

// setPending stores the pending orders of an addressee.
func (s *State) setPending(addressee id.Seat, orders []pendingOrder) {
	s.pendingCount += len(orders) - len(s.pending[addressee])
	if len(orders) == 0 {
		delete(s.pending, addressee)
		return
	}
	s.pending[addressee] = orders
}

// loadPending adds an order while a state is loaded. Records are not in the order of these numbers,
// so sortPending must follow.
func (s *State) loadPending(addressee id.Seat, d pendingOrder) {
	s.setPending(addressee, append(s.pending[addressee], d))
}

func (s *State) sortPending() {
	for _, orders := range unsorted(nil, s.pending) {
		slices.SortFunc(orders, comparePending)
	}
}
