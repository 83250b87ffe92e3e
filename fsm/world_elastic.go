package fsm

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An elastic world has a range of sizes, and the shape in its spec is the present one. So all other
// rules treat it like any world. The size changes only before the first order of an attempt: with
// a Place, with its growth (world_growth.go), or to the minimum when the world has no hosts. So it
// waits, preempts and is reserved for with its minimum.

// defaultGrowAfter stands for an Elastic.grow_after_ns of 0.
const defaultGrowAfter = 600 * second

// MaxSize returns the greatest number of ranks that a world can have; 0 if that is open or unknown.
func MaxSize(spec *musterv1.WorldSpec) uint32 {
	return cmp.Or(spec.GetElastic().GetMaxProcs(), Size(spec))
}

// minSize returns the least number of ranks with which a world can run.
func minSize(spec *musterv1.WorldSpec) uint32 {
	return cmp.Or(spec.GetElastic().GetMinProcs(), Size(spec))
}

// canDoWithout reports whether w is elastic, and still has its minimum without its ranks on h.
func (w *world) canDoWithout(h *host) bool {
	if w.rec.Spec.GetElastic() == nil {
		return false
	}
	left := Size(w.rec.Spec)
	for _, p := range h.places {
		if p.World == w.rec.World {
			left -= w.rec.Spec.ProcsPerHost
		}
	}
	return left >= minSize(w.rec.Spec)
}

// GrowAfterNs returns how long an elastic world that reports no saves runs before it grows.
func GrowAfterNs(e *musterv1.Elastic) int64 { return cmp.Or(e.GetGrowAfterNs(), defaultGrowAfter) }

// isInRange reports whether an elastic world with a valid spec can have n ranks.
func isInRange(spec *musterv1.WorldSpec, n uint64) bool {
	return n >= uint64(spec.Elastic.MinProcs) && n <= uint64(spec.Elastic.MaxProcs) && n%uint64(spec.ProcsPerHost) == 0
}

// withSize replaces the shape in the request for an elastic world: by that of the present world,
// which may be nil, or else by the minimum. So a repeated request is equal whatever the size is.
func withSize(w *world, u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	e := u.GetSpec().GetElastic()
	if e == nil || checkElastic(u.Spec) != nil { // checkSpec then refuses it
		return u
	}
	u = proto.CloneOf(u)
	if u.Spec.Shape = shapeOf(e.MinProcs); w != nil && w.rec.Spec.GetElastic() != nil {
		u.Spec.Shape = w.rec.Spec.Shape // if the ranges differ, the refusal names those
	}
	return u
}

func shapeOf(n uint32) *musterv1.Shape { return &musterv1.Shape{Dims: []uint32{n}} }

// roomForShape returns how many bytes a spec may gain when the size of its world changes.
func roomForShape(spec *musterv1.WorldSpec) int {
	if spec.GetElastic() == nil {
		return 0
	}
	return proto.Size(shapeOf(MaxSize(spec))) - proto.Size(spec.Shape)
}

// hasOrdered reports whether a host has got an order in the present attempt of w, and with it the
// size.
func (w *world) hasOrdered() bool { return w.rec.MasterAddress != "" }

// mayResize reports whether w is elastic, and no rank depends on its size.
func (s *State) mayResize(w *world) bool {
	return w.rec.Spec.GetElastic() != nil && w.rec.Stop == 0 && !w.hasOrdered() && s.mayStartAnew(w)
}

// sizeWith returns the size that w has after a Place.
func (s *State) sizeWith(w *world, p *musterv1.Place) uint32 {
	n := uint64(len(p.FirstRanks)) * uint64(w.rec.Spec.GetProcsPerHost())
	if p.Anew && s.mayResize(w) && isInRange(w.rec.Spec, n) {
		return uint32(n)
	}
	return Size(w.rec.Spec)
}

// resize gives n ranks to a world without places. The caller then calls wait.
func (s *State) resize(w *world, n uint32) {
	before := Size(w.rec.Spec)
	if n == before {
		return
	}
	for _, slot := range w.members.from(n) {
		s.verdict(s.recs.at(slot).ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
		s.dropMember(w, slot)
	}
	if n < before {
		s.dateRemoval(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Shape = shapeOf(n) })
	s.emitWorld(w, musterv1.Event_KIND_SIZE, fmt.Sprintf("attempt %d has %s instead of %d", w.rec.Attempt, plural(n, "rank"), before))
}

// wasResizedAway reports whether a spawn order was for a rank that its world no longer has.
func (s *State) wasResizedAway(m id.Seat, order uint64) bool {
	w := s.worlds[m.World]
	return w != nil && m.Rank >= Size(w.rec.Spec) && m.Rank < MaxSize(w.rec.Spec) && order > w.rec.Created && order < w.rec.LastRemoval
}

// settleSize applies the rules of an elastic world.
func (s *State) settleSize(w *world) {
	e := w.rec.Spec.GetElastic()
	if e == nil {
		return
	}
	s.worldChanged(w) // it may grow to any host that is reserved for it
	switch {
	case len(w.vacant) > 0 && w.hasOrdered(): // the ranks that run would wait for the missing ones
		const why = "a host has gone before it started its ranks"
		s.blame(w, s.newCause(musterv1.Cause_FAULT_HOST, why))
		s.beginStop([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, false, 0, why)
	case w.places.Len() == 0 && Size(w.rec.Spec) > e.MinProcs && s.mayResize(w):
		s.resize(w, e.MinProcs)
		s.wait(w)
	}
	s.settleGrowth(w)
}

// explainSize notes what can change the size of an elastic world.
func (s *State) explainSize(r *musterv1.ExplainResponse, w *world) {
	e, n := w.rec.Spec.GetElastic(), Size(w.rec.Spec)
	if e == nil || w.rec.End != nil {
		return
	}
	text := fmt.Sprintf("it has %d of %d to %d ranks", n, e.MinProcs, e.MaxProcs)
	switch {
	case s.keepsMinimum(w):
		text += ", and leaves the other room to the roles of its job that have yet to start"
	case len(w.vacant) > 0:
		text = fmt.Sprintf("it starts with as many of %d to %d ranks as fit", e.MinProcs, e.MaxProcs)
	case w.rec.Growth != nil:
		text += ", and " + describeGrowth(w.rec)
	case MayGrow(w.rec):
		text += ", and grows when there is room that no waiting world needs"
	}
	note(r, "%s", text)
}
