package scheduler

import (
	"fmt"
	"maps"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A world that waits for the limit of its owner keeps nothing from other users: no hosts, and no
// room in the team.

// holdingOf returns what a team holds, by owner if that matters. A Result may keep it.
func (p *Pool) holdingOf(team string) fsm.Holding {
	if !fsm.LimitsUsers(p.limits[team]) {
		return p.held[team]
	}
	return p.held[team].ByOwner(maps.Clone(p.owned[team]))
}

func (w *world) hasOwnerOf(o *world) bool { return w.account == o.account }

// keepForOwner keeps room within the owner's limit for w, if it is that owner's first world to ask.
// Otherwise the owner's small worlds could starve a large one. For that the owner is a team of one.
func (p *pass) keepForOwner(w *world, t *team, need fsm.Room) {
	if t.keptFor[w.Record.Owner] != nil || w.exceeds(t.limits, fsm.Holding{}, need) != (fsm.Limit{}) {
		return
	}
	if t.keptFor == nil {
		t.keptFor = map[string]*team{}
	}
	limits := &musterv1.TeamLimits{MaxGpusPerUser: t.limits.MaxGpusPerUser, MaxSlotsPerUser: t.limits.MaxSlotsPerUser}
	t.keptFor[w.Record.Owner] = &team{limits: limits, held: t.held, isOfOwner: true}
	p.reserveInTeam(w, t.keptFor[w.Record.Owner], need, nil, true)
}

// printUserLimit says how a need exceeds the limit of a user.
func printUserLimit(w *world, l fsm.Limit, needs string, need int64) string {
	name := "max-slots-per-user"
	if l.Unit == "GPU" {
		name = "max-gpus-per-user"
	}
	text := fmt.Sprintf("%s holds %s, %s %d more", w.Record.Owner, plural(int(l.Held), l.Unit), needs, need)
	if need > l.Most {
		text = needs + " " + plural(int(need), l.Unit)
	}
	return fmt.Sprintf("%s, and %s may hold %d (%s)", text, l.Holder(w.Record.Team), l.Most, name)
}
