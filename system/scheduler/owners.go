package scheduler

import (
	"fmt"
	"maps"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A team may limit the GPUs and slots of each of its users. team.refuses checks that limit with the
// team's other limits. The allowance of a user replaces that limit on GPUs, which fsm.Holding
// applies.
//
// A world that waits for the limit of its owner keeps nothing from other users: no hosts, and no
// room in the team. After reserve-after it keeps room from its owner's later worlds, since the
// owner's small worlds could otherwise starve a large one. For that reservation the owner counts as
// a team of one, which has only the limits per user.
//
// See TestPlan_NoUserExceedsTheLimit and the tests TestUserLimit_*.

// holdingOf returns the allocation of a team, by owner if the team limits its users. The result
// shares nothing with the Pool, so a Result may keep it.
func (p *Pool) holdingOf(team string) fsm.Holding {
	if !fsm.LimitsUsers(p.limits[team]) {
		return p.held[team]
	}
	return p.held[team].ByOwner(maps.Clone(p.owned[team]))
}

// hasOwnerOf reports whether two worlds have the same owner and team.
func (w *world) hasOwnerOf(o *world) bool { return w.account == o.account }

// keepForOwner reserves room for w within its owner's limit, if w is that owner's first world to
// ask. A world that exceeds a limit all by itself gets no reservation.
func (p *pass) keepForOwner(w *world, t *team, need fsm.Room) {
	if t.ownerTeams[w.Record.Owner] != nil || w.exceeds(t.limits, fsm.Holding{}, need) != (fsm.Limit{}) {
		return
	}
	if t.ownerTeams == nil {
		t.ownerTeams = map[string]*team{}
	}
	// Omits 12 fields: only the limits per user apply here.
	limits := &musterv1.TeamLimits{
		MaxGpusPerUser: t.limits.MaxGpusPerUser, MaxSlotsPerUser: t.limits.MaxSlotsPerUser, Allowances: t.limits.Allowances,
	}
	own := &team{limits: limits, held: t.held, isOfOwner: true}
	t.ownerTeams[w.Record.Owner] = own
	p.reserveInTeam(w, own, need, nil, true)
}

// printUserLimit describes how a need exceeds the limit of a user. needs is the subject and the
// verb, such as "it needs".
func printUserLimit(w *world, l fsm.Limit, needs string, need int64) string {
	name := "max-slots-per-user"
	switch {
	case l.AllowanceOf != "":
		name = "allowance"
	case l.Unit == "GPU":
		name = "max-gpus-per-user"
	}
	text := fmt.Sprintf("%s holds %s, %s %d more", w.Record.Owner, plural(int(l.Held), l.Unit), needs, need)
	if need > l.Most {
		text = needs + " " + plural(int(need), l.Unit)
	}
	return fmt.Sprintf("%s, and %s may hold %d (%s)", text, l.Holder(w.Record.Team), l.Most, name)
}
