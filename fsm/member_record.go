package fsm

import (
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

func (r *record) world() string   { return pointedAt(r.worldName) }
func (r *record) machine() string { return pointedAt(r.machineName) }

func (r *record) key() string     { return r.texts[:r.keyLength] }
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
func (r *record) cause() string             { return r.extras().cause }

func (r *record) failedActors() []*musterv1.FailedActor { return r.extras().failedActors }
func (r *record) failedActorCount() uint32              { return r.extras().failedActorCount }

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
