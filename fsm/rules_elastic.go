package fsm

import (
	"cmp"
	"fmt"
	"slices"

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

// The scheduler keeps free room for an elastic world that is below its maximum. The world finishes
// its next save, and its ranks end as for a restart, which is not counted. The next attempt then
// has that room too, whatever has ended this one. The room is in the state, so the next leader
// keeps it. The scheduler may take it back for a waiting world until the ranks begin to end.

// MayGrow reports whether a world is elastic, below its maximum, and not about to lose its hosts.
func MayGrow(w *musterv1.WorldRecord) bool {
	return Size(w.Spec) < MaxSize(w.Spec) && w.End == nil && w.Preemption == nil && w.Warned == 0
}

// growsTo returns the size of a world with the room that is kept for it; 0 if none is.
func growsTo(w *musterv1.WorldRecord) uint32 {
	if w.Growth == nil {
		return 0
	}
	return Size(w.Spec) + uint32(len(w.Growth.Hosts))*w.Spec.ProcsPerHost
}

// describeGrowth continues a sentence whose subject is a world with a growth.
func describeGrowth(w *musterv1.WorldRecord) string {
	when := "after its next save"
	switch {
	case w.Stop != 0 && w.FirstCause.GetFault() != musterv1.Cause_FAULT_GROWTH: // it may lose hosts
		return fmt.Sprintf("gets further room for %s in its next attempt", plural(growsTo(w)-Size(w.Spec), "rank"))
	case w.Stop != 0 || w.PausedUntilNs != 0:
		when = "with its next attempt"
	case w.SavedNs == 0:
		when = fmt.Sprintf("after its first save, or when it has been Live for %v", nanoseconds(GrowAfterNs(w.Spec.Elastic)))
	}
	return fmt.Sprintf("grows to %d ranks %s", growsTo(w), when)
}

// applyGrow replaces the room that is kept for an elastic world.
func (s *State) applyGrow(g *musterv1.Grow) *musterv1.Outcome {
	w := s.byGeneration[g.GetGeneration()]
	if w == nil || w.rec.Spec.GetElastic() == nil || w.rec.Attempt != g.Attempt || w.rec.Stop != g.Stop {
		return refusePlan(fmt.Errorf("generation %d is not elastic, or has changed", g.GetGeneration()))
	}
	before := growsTo(w.rec)
	if len(g.Hosts) == 0 {
		if s.dropGrowth(w); before != 0 {
			s.emitWorld(w, musterv1.Event_KIND_SIZE, "it keeps its size: the room has gone, or a waiting world needs it")
		}
		return &musterv1.Outcome{}
	}
	if err := s.checkGrow(w, g); err != nil {
		return refusePlan(err)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.Growth == nil {
			rec.Growth = &musterv1.Growth{SinceNs: s.core.ClockNs}
		}
		rec.Growth.Hosts = g.Hosts
	})
	if growsTo(w.rec) != before {
		s.emitWorld(w, musterv1.Event_KIND_SIZE, "it "+describeGrowth(w.rec))
	}
	s.armTimer(TimerGrowth, w.rec)
	s.touch(w)
	return &musterv1.Outcome{}
}

// checkGrow returns an error unless w could have further places on the hosts of a command now.
func (s *State) checkGrow(w *world, g *musterv1.Grow) error {
	if !MayGrow(w.rec) || w.places.Len() == 0 || len(w.vacant) > 0 || !fitsGrowth(w.rec.Spec, g.Hosts) {
		return fmt.Errorf("world %s cannot grow by %d places", w.rec.World, len(g.Hosts))
	}
	sizes := slices.Repeat([]int{int(w.rec.Spec.ProcsPerHost)}, len(g.Hosts))
	_, err := s.checkHostsOf(w, &musterv1.Place{Number: g.Number, Hosts: g.Hosts}, sizes, &balance{s.freedBy(nil), s.holdingOf(w.rec.Team)})
	return err
}

// fitsGrowth reports whether an elastic world can have a further place on each of some hosts.
func fitsGrowth(spec *musterv1.WorldSpec, hosts []uint32) bool {
	n := uint64(Size(spec)) + uint64(len(hosts))*uint64(spec.ProcsPerHost)
	return len(hosts) > 0 && len(hosts) <= MaxClaimed && isInRange(spec, n)
}

// fitsElastic checks the parts of a world's record that concern its size.
func (s *State) fitsElastic(w *musterv1.WorldRecord) bool {
	if w.Spec.GetElastic() == nil {
		return w.Growth == nil
	}
	g := w.Growth
	return checkElastic(w.Spec) == nil && len(w.FirstRanks) == 0 && !w.ProcsPerHostChosen &&
		(g == nil || fitsGrowth(w.Spec, g.Hosts) && s.arePast(g.SinceNs) && fits(g, 3*MaxClaimed))
}

func (s *State) dropGrowth(w *world) {
	if w.rec.Growth != nil {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Growth = nil })
	}
}

// settleGrowth ends the attempt of w once there is no save to wait for.
func (s *State) settleGrowth(w *world) {
	switch g := w.rec.Growth; {
	case g == nil:
	case !MayGrow(w.rec):
		s.dropGrowth(w)
	case w.rec.Stop != 0:
	case len(w.vacant) > 0 || s.mayResize(w): // such as during a pause
		size, hasAll := Size(w.rec.Spec), len(w.vacant) == 0
		if s.takeGrowth(w); hasAll && Size(w.rec.Spec) == size && s.follows(untakenGrowthIsKept) {
			// Its present hosts take no places anew. The scheduler would offer the room again at once.
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Growth = g })
		}
	case w.rec.Condition.Status != musterv1.Status_STATUS_LIVE || !w.isLive() || w.completed > 0:
	case (w.rec.SavedNs != 0 || g.Overdue) && !s.awaitsSaveAfter(w, g.SinceNs):
		why := fmt.Sprintf("it grows from %d to %d ranks", Size(w.rec.Spec), growsTo(w.rec))
		s.blame(w, s.newCause(musterv1.Cause_FAULT_GROWTH, why))
		s.beginStop([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, false, 0, why)
	}
}

// growthDeadline returns when a world that has reported no save no longer waits for one.
func (*State) growthDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	waits := rec.Growth != nil && !rec.Growth.Overdue && rec.SavedNs == 0 && rec.Condition.Status == musterv1.Status_STATUS_LIVE
	return rec.Condition.SinceNs + GrowAfterNs(rec.Spec.GetElastic()), waits
}

// growUnsaved lets settleGrowth end the attempt, unless the first save is in progress.
func (s *State) growUnsaved(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Growth.Overdue = true })
	s.touch(w)
}

// takeGrowth adds the room that is kept for w after the hosts that it still has. If it has lost
// more than that, or cannot have the room, the scheduler decides anew.
func (s *State) takeGrowth(w *world) {
	g := w.rec.Growth
	if s.dropGrowth(w); g == nil || !s.mayResize(w) || w.places.Len() == 0 {
		return
	}
	p := &musterv1.Place{Number: s.core.Number, Anew: true}
	for _, place := range w.places.Values() {
		p.Hosts = append(p.Hosts, place.Host)
	}
	p.Hosts = append(p.Hosts, g.Hosts...)
	for i := range p.Hosts {
		p.FirstRanks = append(p.FirstRanks, uint32(i)*w.rec.Spec.ProcsPerHost)
	}
	without := &balance{s.freedBy([]*world{w}), s.holdingOf(w.rec.Team).With(w.rec, w.held.Times(-1))}
	if hosts, err := s.checkPlace(w, p, without); err == nil && len(hosts) >= int(PlacesOf(w.rec)) {
		s.place(w, p, hosts)
	}
}
