package scheduler

import (
	"time"

	"muster/fsm"
)

// The reason why a world waits may end with advice. Advice names a flag only if the world would
// start with that flag, in the room that the pass has left.
//
//	the room is reserved     --time, if the world has no limit and would fit with a limit of 1 s;
//	                         else --preemptible, if it is firm and would fit as a preemptible world
//	the quota is exhausted   --preemptible, if the team may borrow and the hosts have room
//
// See TestBackfill_StartsWorldsThatEndInTime, TestTeams_OnlyPreemptibleWorldsBorrow and
// TestWhy_AdvisesNoBorrowingInAFullPool.

// adviseBackfill names a flag with which w could use reserved room. It returns "" if there is none.
func (r *Result) adviseBackfill(w *world) string {
	endNs := w.endFrom(r.NowNs)
	soonNs := r.NowNs + int64(time.Second) + w.stopNs
	if endNs == never && r.wouldStart(w, false, soonNs, unreserved(freeView, soonNs)) {
		return "; with a --time it may fit in before"
	}
	if !w.isPreemptible && r.wouldStart(w, true, endNs, r.pass.withLoans(w, endNs)) {
		return "; with --preemptible it may use that capacity meanwhile"
	}
	return ""
}

// adviseBorrowing advises a world beyond the quota of its team. If even idle hosts could not run
// the world, it returns that reason instead.
func (r *Result) adviseBorrowing(w *world) string {
	endNs := w.endFrom(r.NowNs)
	if r.wouldStart(w, true, endNs, r.pass.withLoans(w, endNs)) {
		return "; add --preemptible to borrow"
	}
	if text := r.whyNever(w); text != "" {
		return "; " + text
	}
	return ""
}

// wouldStart reports whether its team and a view would have room for w if it ended at endNs.
func (r *Result) wouldStart(w *world, asPreemptible bool, endNs int64, room view) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.pass
	inTeam := w
	if asPreemptible {
		// The limits only depend on a world's owner and on whether it is preemptible. So a stand-in
		// with such a record is enough for the team.
		inTeam = &world{PoolWorld: fsm.PoolWorld{Record: w.recordWith(borrowingSpec)}}
	}
	if p.teams[w.Record.Team].refuses(inTeam, p.likelyNeed(w), fsm.Room{}, endNs) != nil {
		return false
	}
	return p.fits(search{w: w, hosts: p.choiceOf(w).withRoom(w), room: room})
}
