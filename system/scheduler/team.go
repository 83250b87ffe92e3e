package scheduler

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// team is a team during a pass.
type team struct {
	limits *musterv1.TeamLimits // may be nil
	held   fsm.Holding          // with what this pass has given it, and its claims
	// promised is the room of its prospects.
	promised fsm.Room
	// firmSoon is held.Firm with the waiting worlds that its quota allows; zero if there are none.
	firmSoon fsm.Room

	// kept is the reservation of its first world that has one. then is what the team holds at that
	// time, with that world.
	kept *reservation
	then fsm.Holding

	keptFor   map[string]*team // by owner; see keepForOwner
	isOfOwner bool             // it is one of those
}

func (p *pass) teamOf(name string) *team {
	if p.teams[name] == nil {
		p.teams[name] = &team{limits: p.pool.limits[name], held: p.pool.holdingOf(name)}
	}
	return p.teams[name]
}

// refuses returns why a world that ends at a time may not have some room in place of other room;
// nil if it may.
func (t *team) refuses(w *world, room, instead fsm.Room, endNs int64) *reason {
	if t.limits == nil {
		return nil
	}
	held := t.held
	if instead != (fsm.Room{}) {
		held = held.With(w.Record, instead.Times(-1))
	}
	if limit := w.exceeds(t.limits, held, room); limit != (fsm.Limit{}) {
		return &reason{kind: overLimit, limit: limit, need: room}
	}
	if t.keptFor != nil && t.keptFor[w.Record.Owner].keepsFrom(w, room, endNs) {
		return &reason{kind: isBehindOwn}
	}
	if t.keepsFrom(w, room, endNs) {
		return &reason{kind: isBehindInTeam}
	}
	return nil
}

// keepsFrom reports whether t, which may be nil, has reserved room that w wants until a time.
func (t *team) keepsFrom(w *world, room fsm.Room, endNs int64) bool {
	return t != nil && t.kept != nil && endNs != 0 && !t.kept.outlasts(endNs) && w.exceeds(t.limits, t.then, room) != fsm.Limit{}
}

// take counts the room of a world that ends at a time.
func (t *team) take(w *world, room fsm.Room, endNs int64) {
	if t.held = t.held.With(w.Record, room); t.kept != nil && !t.kept.outlasts(endNs) {
		t.then = t.then.With(w.Record, room)
	}
	if own := t.keptFor[w.Record.Owner]; own != nil {
		own.take(w, room, endNs)
	}
}

// awaits reports whether t, which may be nil, has a reservation without a time that lacks room of
// the kind that its running world v holds.
func (t *team) awaits(v *world) bool {
	return t != nil && t.kept != nil && t.kept.atNs == never &&
		t.then.With(v.Record, v.Held.Times(-1)).Exceeds(t.limits, v.Record, v.Held) != fsm.Limit{}
}

// exceedsQuota reports whether a team that holds so much is above its quota in something of which
// part has some. limits may be nil.
func exceedsQuota(limits *musterv1.TeamLimits, held, part fsm.Room) bool {
	return limits != nil && (limits.Gpus != nil && part.GPUs > 0 && held.GPUs > int64(*limits.Gpus) ||
		limits.Slots != nil && part.Slots > 0 && held.Slots > int64(*limits.Slots))
}

// standing is where a waiting world stands with the quota of its team.
type standing uint8

const (
	hasNoQuota standing = iota
	isWithin
	wouldBorrow
)

// standingOf returns the standing of a world that needs some room.
func (t *team) standingOf(w *world, need fsm.Room) standing {
	held := t.held.Firm // a world that is not preemptible comes first in the quota
	if w.mayBorrow {
		held = t.held.All
	}
	switch {
	case t.limits == nil || t.limits.Slots == nil && (t.limits.Gpus == nil || need.GPUs == 0):
		return hasNoQuota
	case exceedsQuota(t.limits, held.Plus(need), need):
		return wouldBorrow
	}
	return isWithin
}
