package scheduler

import (
	"time"

	"muster/fsm"
)

// Advice names a flag only if the world would start with it.

// adviseBackfill names a flag with which w could use reserved room.
func (r *Result) adviseBackfill(w *world) string {
	soonNs, endNs := r.NowNs+int64(time.Second)+w.stopNs, w.endFrom(r.NowNs)
	if endNs == never && r.wouldStart(w, false, soonNs, unreserved(freeView, soonNs)) {
		return "; with a --time it may fit in before"
	}
	if !w.isPreemptible && r.wouldStart(w, true, endNs, r.pass.withLoans(w, endNs)) {
		return "; with --preemptible it may use that room meanwhile"
	}
	return ""
}

// adviseBorrowing is for a world beyond the quota of its team.
func (r *Result) adviseBorrowing(w *world) string {
	if endNs := w.endFrom(r.NowNs); r.wouldStart(w, true, endNs, r.pass.withLoans(w, endNs)) {
		return "; add --preemptible to borrow"
	}
	if text := r.whyNever(w); text != "" {
		return "; " + text
	}
	return ""
}

// wouldStart reports whether its team and a view would have room for w if it ended at a time.
func (r *Result) wouldStart(w *world, borrows bool, endNs int64, room view) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, other := r.pass, w
	if borrows {
		other = &world{PoolWorld: fsm.PoolWorld{Record: w.recordWith(borrowingSpec)}}
	}
	return p.teams[w.Record.Team].refuses(other, p.likelyNeed(w), fsm.Room{}, endNs) == nil &&
		p.fits(search{w: w, hosts: p.choiceOf(w).withRoom(w), room: room})
}
