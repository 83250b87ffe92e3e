package scheduler

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A team may have three sorts of limits, each for GPUs and for slots. Its quota bounds its firm
// worlds. Its maximum bounds all its worlds, so preemptible worlds may borrow up to the maximum.
// Its limit per user bounds the worlds of each owner (owners.go). Worlds that only run on reserved
// hosts count toward no limit.
//
// A team refuses a world some room for the first of these reasons (refuses):
//
//	overLimit       the room would exceed a limit
//	isBehindOwn     an earlier world of the same owner has reserved it within the limit per user
//	isBehindInTeam  an earlier world of the team has reserved it within the team's limits
//
// As on hosts, a reservation does not bind a world that ends before the room is needed.
//
// The standing of a waiting world is whether its team would stay within the quota. The standing
// decides the world's tier in the queue (order.go) and whom it may preempt (candidates.go).
//
// See the tests TestTeams_* and TestReservation_HoldsRoomWithinTheTeam.

// team is a team during a pass.
type team struct {
	limits *musterv1.TeamLimits // may be nil
	// held is its allocation, with its claims, its growths and what this pass has given it.
	held fsm.Holding
	// promised is the room of its prospects.
	promised fsm.Room
	// firmSoon is held.Firm plus the waiting firm worlds that the quota allows. It is zero if there
	// are no such worlds.
	firmSoon fsm.Room

	// reservation is the room that is kept within the limits, for the team's first world with a
	// reservation. heldThen is the team's allocation at the time of the reservation, with that world.
	reservation *reservation
	heldThen    fsm.Holding

	ownerTeams map[string]*team // by owner; see keepForOwner
	isOfOwner  bool             // this team stands for one owner, in the ownerTeams of a real team
}

func (p *pass) teamOf(name string) *team {
	if p.teams[name] == nil {
		p.teams[name] = &team{limits: p.limits[name], held: p.pool.holdingOf(name)}
	}
	return p.teams[name]
}

// refuses returns why w may not have some room until endNs; nil if it may. givenUp is the room that
// w would give up in return.
func (t *team) refuses(w *world, room, givenUp fsm.Room, endNs int64) *reason {
	if t.limits == nil {
		return nil
	}
	held := t.held
	if givenUp != (fsm.Room{}) {
		held = held.With(w.Record, givenUp.Times(-1))
	}
	if limit := w.exceeds(t.limits, held, room); limit != (fsm.Limit{}) {
		return &reason{kind: overLimit, limit: limit, need: room}
	}
	if t.ownerTeams != nil && t.ownerTeams[w.Record.Owner].keepsFrom(w, room, endNs) {
		return &reason{kind: isBehindOwn}
	}
	if t.keepsFrom(w, room, endNs) {
		return &reason{kind: isBehindInTeam}
	}
	return nil
}

// keepsFrom reports whether the reservation of t needs the room that w wants until endNs. t may be
// nil. An endNs of 0 stands for a world that no reservation binds.
func (t *team) keepsFrom(w *world, room fsm.Room, endNs int64) bool {
	if t == nil || t.reservation == nil {
		return false
	}
	takesBackOwnRoom := w.replaces && len(w.Places) > 0
	if endNs == 0 || takesBackOwnRoom || t.reservation.outlasts(endNs) {
		return false
	}
	return w.exceeds(t.limits, t.heldThen, room) != fsm.Limit{}
}

// allocate adds room that w has until endNs to the allocation of the team, and of w's owner.
func (t *team) allocate(w *world, room fsm.Room, endNs int64) {
	t.held = t.held.With(w.Record, room)
	if t.reservation != nil && !t.reservation.outlasts(endNs) {
		t.heldThen = t.heldThen.With(w.Record, room)
	}
	if own := t.ownerTeams[w.Record.Owner]; own != nil {
		own.allocate(w, room, endNs)
	}
}

// awaitsEndOf reports whether t has a reservation without a time that lacks room of a sort which
// its running world v has. t may be nil.
func (t *team) awaitsEndOf(v *world) bool {
	if t == nil || t.reservation == nil || t.reservation.atNs != never {
		return false
	}
	others := t.heldThen.With(v.Record, v.Held.Times(-1))
	return others.Exceeds(t.limits, v.Record, v.Held) != fsm.Limit{}
}

// standing is how a waiting world relates to the quota of its team.
type standing uint8

const (
	hasNoQuota  standing = iota // the team has no quota for anything that the world needs
	isWithin                    // the team would stay within its quota
	wouldBorrow                 // the team would exceed its quota
)

// standingOf returns the standing of a world that needs some room. For a firm world only the other
// firm worlds count, since those come first in the quota.
func (t *team) standingOf(w *world, need fsm.Room) standing {
	if t.limits == nil {
		return hasNoQuota
	}
	hasGPUQuota := t.limits.Gpus != nil && need.GPUs != 0
	if t.limits.Slots == nil && !hasGPUQuota {
		return hasNoQuota
	}
	held := t.held.Firm
	if w.mayBorrow {
		held = t.held.All
	}
	if exceedsQuota(t.limits, held.Plus(need), need) {
		return wouldBorrow
	}
	return isWithin
}

// exceedsQuota reports whether the allocation held is above a team's quota. GPUs only count if part
// has GPUs, and slots only if part has slots. limits may be nil.
func exceedsQuota(limits *musterv1.TeamLimits, held, part fsm.Room) bool {
	if limits == nil {
		return false
	}
	if limits.Gpus != nil && part.GPUs > 0 && held.GPUs > int64(*limits.Gpus) {
		return true
	}
	return limits.Slots != nil && part.Slots > 0 && held.Slots > int64(*limits.Slots)
}
