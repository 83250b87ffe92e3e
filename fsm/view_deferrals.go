package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file has what callers and the leader read about holds, begin times and the limits of arrays.
// rules_pool_deferral.go has the rules.

// AwaitsBeginTime reports whether a world or job has a begin time. Only an entry can end that wait,
// so the leader must go on writing some.
func (s *State) AwaitsBeginTime() bool { return s.pool.deferrals.begins.Len() > 0 }

// DeferredWorlds returns the generations of the worlds that lack hosts and may not ask for any, in
// ascending order.
func (s *State) DeferredWorlds() []uint64 {
	hasAllHosts := func(generation uint64) bool { return len(s.byGeneration[generation].vacant) == 0 }
	return slices.DeleteFunc(s.pool.deferrals.worlds.Keys(), hasAllHosts)
}

// DeferredWorld returns one of DeferredWorlds as the scheduler will see it, but still with its
// deferral, its turn and its age. ok is false for any other generation.
func (s *State) DeferredWorld(generation uint64) (_ PoolWorld, ok bool) {
	w := s.byGeneration[generation]
	if w == nil || !w.isDeferredAndWaits() {
		return PoolWorld{}, false
	}
	return s.viewPoolWorld(w, w.vacant), true
}

// deferralAt returns the deferral that the task at a position has, or would get with its world.
func (r *role) deferralAt(position uint32) *musterv1.Deferral {
	if w, hasWorld := r.worlds.Get(position); hasWorld {
		return w.rec.Deferral
	}
	if !(jobPart{r, position}).awaitsTurn() {
		return nil
	}
	isAtLimit := r.job.isArray() && !r.job.awaitsOthers() && r.activeTasks() >= r.maxActiveTasks()
	if r.job.rec.Deferral == nil && isAtLimit {
		return &musterv1.Deferral{ByArray: true}
	}
	return r.job.rec.Deferral
}

// withoutHoldTexts returns a deferral without the reason and the holder of its hold. d may be nil.
func withoutHoldTexts(d *musterv1.Deferral) *musterv1.Deferral {
	if d.GetHold() == nil {
		return d
	}
	// Omits Reason, Holder.
	hold := &musterv1.Hold{Kind: d.Hold.Kind, ByRestore: d.Hold.ByRestore}
	return &musterv1.Deferral{Hold: hold, BeginUnixMs: d.BeginUnixMs, ByArray: d.ByArray}
}

// concealedDeferral returns a deferral without the reason of its hold. d may be nil.
func concealedDeferral(d *musterv1.Deferral) *musterv1.Deferral {
	if d.GetHold().GetReason() == "" {
		return d
	}
	return deferralChange(func(d *musterv1.Deferral) { d.Hold.Reason = "" }).appliedTo(d)
}

// explainDeferral notes what defers the world in an answer, and what ends that. ownership is the
// record by which the caller may read the reason of a hold.
func (s *State) explainDeferral(r *musterv1.ExplainResponse, rights Rights, ownership *musterv1.WorldRecord) {
	d, name := r.World.Deferral, r.World.World
	if d == nil {
		return
	}
	if hold := d.Hold; hold != nil {
		who := "its owner"
		if hold.Kind == musterv1.Hold_KIND_ADMIN {
			who = "an operator"
		}
		addNote(r, "it has a hold, which %s can release with `muster release %s`", who, name)
		if hold.ByRestore {
			addNote(r, "a restore has held it, since it may have run after the backup; check its results, "+
				"then cancel it or release it; `muster release --restored` releases all such jobs")
		}
		if hold.Reason != "" && rights.covers(ownership.Team) && rights.PermitPrivate("read", ownership) == nil {
			addNote(r, "the reason for the hold is %q", hold.Reason)
		}
	}
	if d.BeginUnixMs != 0 {
		begin := &musterv1.NextAction{AtNs: s.core.ClockNs + s.timeUntilBegin(d), What: "its begin time comes"}
		r.Next = append(r.Next, begin)
		slices.SortStableFunc(r.Next, func(a, b *musterv1.NextAction) int { return cmp.Compare(a.AtNs, b.AtNs) })
	}
	if p, isPart := s.partWithName(name); isPart && d.ByArray {
		explainLimitOfArray(r, p.role.job)
	}
	if w := s.worlds[name]; w != nil && len(w.vacant) == 0 {
		lacks := "it lacks one"
		if w.rec.Spec.GetElastic() != nil {
			lacks = "it falls below its minimum"
		}
		addNote(r, "it keeps its hosts, but may not ask for others: if %s or is requeued, it frees them all", lacks)
	}
}

// explainLimitOfArray notes why an array lets no further task ask for hosts.
func explainLimitOfArray(r *musterv1.ExplainResponse, j *job) {
	atOnce := j.rec.Spec.Array.GetAtOnce()
	switch {
	case j.awaitsOthers():
		addNote(r, "its array waits for other jobs; see `muster explain %s`", j.name())
	case atOnce > 0:
		addNote(r, "its array runs at most %s at once; `muster job scale %s N` changes that", plural(atOnce, "task"), j.name())
	}
}
