package scheduler

import (
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A world that restarts single ranks keeps its other hosts while it waits for one. Two of them can
// each hold what the other lacks.

// stuckWorld has waited for reserve-after while some of its ranks run without progress.
type stuckWorld struct {
	*world
	position int
	// isHopeless is true if it would not fit even if all other hosts were idle.
	isHopeless bool
}

func (p *pass) isOverdue(w *world) bool {
	return !w.isPaused && w.waitedNs(p.nowNs) >= p.settings.GetReserveAfterNs()
}

// findStuck returns the stuck worlds, the last in the queue first. The result is not nil.
func (p *pass) findStuck() []stuckWorld {
	stuck := []stuckWorld{}
	for i, waiting := range slices.Backward(p.queue) {
		w := waiting.world
		isStuck := len(w.Places) > 0 && !w.RunsNothing && w.Record.Claim == nil && p.isOverdue(w) && !fsm.MakesProgress(w.Record, p.nowNs)
		if isStuck && w.Record.Spec.Restart != nil {
			stuck = append(stuck, stuckWorld{w, i, !p.everFits(w, p.verdictOf(w))})
		}
	}
	return stuck
}

// breakDeadlock ends the attempts of stuck worlds if w then fits: later ones, hopeless ones, or w
// itself if it fits with other places. It reports whether it has ended any.
func (p *pass) breakDeadlock(w *world, v *verdict, position int) bool {
	if p.stuck == nil {
		p.stuck = p.findStuck()
	}
	if len(p.stuck) == 0 || v.noneGivesWay || !p.isOverdue(w) || v.team.refuses(w, w.need(), fsm.Room{}, 0) != nil {
		return false
	}
	v.noneGivesWay = true
	q := search{w: w, hosts: v.choice.all, room: p.freedView}
	if len(w.Places) == 0 {
		q.room = unreserved(p.freedView, w.endFrom(p.nowNs))
	}
	others, isStuck := without{p: p}, false
	for _, s := range p.stuck {
		if isStuck = isStuck || s.world == w; s.world != w && (s.position > position || s.isHopeless) {
			others.worlds = append(others.worlds, s.world)
		}
	}
	defer others.set(0)
	if others.fewest(func() bool { return p.fits(q) }) && others.gone > 0 {
		if l := p.fit(q, w.request()); l != nil {
			return p.giveWay(others.worlds[:others.gone], l.byNode(w))
		}
	}
	others.set(0)
	if q.room = unreserved(freeView, never); isStuck && p.fit(q, w.wholeRequest()) != nil {
		p.postpone(w, musterv1.Postpone_HOSTS_GIVE_WAY)
		return true
	}
	return false
}

// giveWay ends the attempts of those worlds that have a place on some hosts.
func (p *pass) giveWay(worlds []*world, hosts map[*node]fsm.Room) (any bool) {
	for _, w := range worlds {
		if slices.ContainsFunc(w.Places, func(place fsm.PoolPlace) bool { return hosts[p.nodeOf(place.Host)].Slots > 0 }) {
			p.postpone(w, musterv1.Postpone_HOSTS_GIVE_WAY)
			any = true
		}
	}
	return any
}
