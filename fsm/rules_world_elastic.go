package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An elastic world has a range of sizes. The shape in its spec is its present size, so all other
// rules treat it like any world. Its size is a whole number of equal places.
//
// Ranks learn the size with their spawn orders. So the size changes only before the first order of
// an attempt (mayResize), in one of four ways:
//
//   - A Place of the scheduler divides the ranks anew (sizeAfterPlace).
//   - The world takes its growth (takeGrowth).
//   - The world is deferred, and shrinks onto the hosts that it has left (shrinkWhileDeferred).
//   - The world has no hosts, and returns to its minimum (settleSize). So it waits, preempts and
//     gets reservations with its minimum.
//
// A growth is free room that the scheduler keeps for a world below its maximum. It is part of the
// state, so the next leader keeps it too. A world grows in these steps:
//
//  1. The scheduler proposes Grow, and applyGrow stores the hosts. The scheduler may take the room
//     back for a waiting world until the ranks begin to end. If the world has an image, the new
//     hosts pull it first (rules_world_growth_image.go).
//  2. The world finishes its next save. A world that has never reported a save waits until it has
//     been Live for GrowAfterNs instead.
//  3. settleGrowth ends the ranks as for a restart, which is not counted.
//  4. The next attempt takes the growth. It also does so if something else has ended this attempt.
//
// Scripts in testdata: elastic_start.txt, elastic_shrinks.txt, elastic_grows.txt and
// elastic_refusals.txt.

// settleSize applies the rules of an elastic world when the world is settled.
func (s *State) settleSize(w *world) {
	e := w.rec.Spec.GetElastic()
	if e == nil {
		return
	}
	s.worldChanged(w) // The scheduler must see it: the world may grow to any host reserved for it.
	switch {
	case len(w.vacant) > 0 && w.hasSpawnOrders():
		s.restartWithoutLostHost(w)
	case w.places.Len() == 0 && Size(w.rec.Spec) > e.MinProcs && s.mayResize(w):
		s.resize(w, e.MinProcs)
		s.updateWaiting(w)
	}
	s.settleGrowth(w)
}

// restartWithoutLostHost ends an attempt of w that lacks a host. The ranks that run already have
// the size, and would wait for the missing ones.
func (s *State) restartWithoutLostHost(w *world) {
	s.restartForResize(w, musterv1.Cause_FAULT_HOST, "a host has gone before it started its ranks")
}

// shrinkWhileDeferred lets a deferred world that lacks a host go on with its other hosts, and
// reports whether it does. The scheduler does that for any other elastic world.
func (s *State) shrinkWhileDeferred(w *world) bool {
	e := w.rec.Spec.GetElastic()
	hasMinimum := e != nil && uint32(w.places.Len())*w.rec.Spec.ProcsPerHost >= e.MinProcs
	switch {
	case !hasMinimum || w.rec.Condition.Status == musterv1.Status_STATUS_PENDING:
		return false
	case w.hasSpawnOrders():
		s.restartWithoutLostHost(w)
		return true
	}
	return s.mayResize(w) && s.placeOnOwnHosts(w, nil)
}

// restartForResize stops all ranks of w, so that its next attempt can have another size.
func (s *State) restartForResize(w *world, fault musterv1.Cause_Fault, why string) {
	s.setFirstCause(w, s.newCause(fault, why))
	s.stopRanks([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, why)
}

// hasSpawnOrders reports whether a host has got an order in the present attempt of w, and with it
// the size. The address of the master is stored with the first order.
func (w *world) hasSpawnOrders() bool { return w.rec.MasterAddress != "" }

// mayResize reports whether w is elastic, and no rank depends on its size.
func (s *State) mayResize(w *world) bool {
	if w.rec.Spec.GetElastic() == nil || w.rec.Stop != 0 {
		return false
	}
	return !w.hasSpawnOrders() && s.mayStartAnew(w)
}

// sizeAfterPlace returns the size that w has after a Place. The size only changes if the Place
// divides the ranks anew, into a number of places that the world may have.
func (s *State) sizeAfterPlace(w *world, p *musterv1.Place) uint32 {
	size := uint64(len(p.FirstRanks)) * uint64(w.rec.Spec.GetProcsPerHost())
	if p.Anew && s.mayResize(w) && isElasticSize(w.rec.Spec, size) {
		return uint32(size)
	}
	return Size(w.rec.Spec)
}

// resize sets the size of a world that has no places, and removes the members beyond that size. The
// caller must then compute the vacant places again.
func (s *State) resize(w *world, size uint32) {
	before := Size(w.rec.Spec)
	if size == before {
		return
	}
	for _, slot := range w.members.from(size) {
		s.sendVerdict(s.recs.at(slot).ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
		s.dropMember(w, slot)
	}
	if size < before {
		s.noteMemberRemoval(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Shape = shapeOf(size) })
	text := fmt.Sprintf("attempt %d has %s instead of %d", w.rec.Attempt, plural(size, "rank"), before)
	s.emitWorld(w, musterv1.Event_KIND_SIZE, text)
}

// wasResizedAway reports whether a spawn order was for a rank that its world has lost by shrinking.
func (s *State) wasResizedAway(m id.Seat, order uint64) bool {
	w := s.worlds[m.World]
	if w == nil {
		return false
	}
	isBeyondSize := m.Rank >= Size(w.rec.Spec) && m.Rank < MaxSize(w.rec.Spec)
	precedesRemoval := order > w.rec.Created && order < w.rec.LastRemoval
	return isBeyondSize && precedesRemoval
}

// The steps of a growth follow.

// applyGrow replaces the room that is kept for an elastic world. A Grow without hosts takes the
// room back. A Grow is stale, and refused, if the attempt or the stop of the world has changed.
func (s *State) applyGrow(g *musterv1.Grow) *musterv1.Outcome {
	w := s.byGeneration[g.GetGeneration()]
	isElastic := w != nil && w.rec.Spec.GetElastic() != nil
	if !isElastic || w.rec.Attempt != g.Attempt || w.rec.Stop != g.Stop {
		return refusePlan(fmt.Errorf("generation %d is not elastic, or has changed", g.GetGeneration()))
	}
	before := growsTo(w.rec)
	if len(g.Hosts) == 0 {
		s.dropGrowth(w)
		if before != 0 {
			s.emitWorld(w, musterv1.Event_KIND_SIZE, s.jobText("it keeps its size: the room has gone, or a waiting world needs it"))
		}
		return &musterv1.Outcome{}
	}
	if err := s.checkGrow(w, g); err != nil {
		return refusePlan(err)
	}
	s.updateGrowth(w, func(growth *musterv1.Growth) {
		growth.Hosts = g.Hosts
		growth.WithImage = slices.DeleteFunc(growth.WithImage, func(h uint32) bool { return !slices.Contains(g.Hosts, h) })
	})
	if growsTo(w.rec) != before {
		s.emitWorld(w, musterv1.Event_KIND_SIZE, "it "+describeGrowth(w.rec))
	}
	s.armTimer(TimerGrowth, w.rec)
	s.touch(w)
	return &musterv1.Outcome{}
}

// checkGrow returns an error unless w could get one more place on each host of a Grow right now.
func (s *State) checkGrow(w *world, g *musterv1.Grow) error {
	hasAllHosts := w.places.Len() > 0 && len(w.vacant) == 0
	if !MayGrow(w.rec) || !hasAllHosts || !fitsGrowth(w.rec.Spec, g.Hosts) {
		return fmt.Errorf("world %s cannot grow by %d places", w.rec.World, len(g.Hosts))
	}
	// The further places must pass the checks of a Place, in a pool that no world leaves.
	further := &musterv1.Place{Number: g.Number, Hosts: g.Hosts}
	sizes := slices.Repeat([]int{int(w.rec.Spec.ProcsPerHost)}, len(g.Hosts))
	presentPool := &planBalance{extraRoom: s.freedBy(nil), allocation: s.holdingOf(w.rec.Team)}
	_, err := s.checkHostsOf(w, further, sizes, presentPool)
	return err
}

// MayGrow reports whether a world is elastic, below its maximum, and not about to lose its hosts.
func MayGrow(w *musterv1.WorldRecord) bool {
	keepsHosts := w.End == nil && w.Preemption == nil && w.Warned == 0
	return Size(w.Spec) < MaxSize(w.Spec) && keepsHosts && MayAskForHosts(w)
}

// fitsGrowth reports whether the range of an elastic world allows one more place on each of hosts.
func fitsGrowth(spec *musterv1.WorldSpec, hosts []uint32) bool {
	size := uint64(Size(spec)) + uint64(len(hosts))*uint64(spec.ProcsPerHost)
	return len(hosts) > 0 && len(hosts) <= MaxClaimed && isElasticSize(spec, size)
}

// growsTo returns the size that a world would have with its growth; 0 if it has no growth.
func growsTo(w *musterv1.WorldRecord) uint32 {
	if w.Growth == nil {
		return 0
	}
	return Size(w.Spec) + uint32(len(w.Growth.Hosts))*w.Spec.ProcsPerHost
}

// describeGrowth returns the rest of a sentence whose subject is a world with a growth.
func describeGrowth(w *musterv1.WorldRecord) string {
	if w.Stop != 0 && w.FirstCause.GetFault() != musterv1.Cause_FAULT_GROWTH {
		// The world stops for another reason, and may lose hosts. So its next size is not known.
		return fmt.Sprintf("gets further room for %s in its next attempt", plural(growsTo(w)-Size(w.Spec), "rank"))
	}
	var when string
	switch {
	case w.Stop != 0 || w.PausedUntilNs != 0:
		when = "with its next attempt"
	case w.SavedNs == 0:
		when = fmt.Sprintf("after its first save, or when it has been Live for %v",
			nanoseconds(GrowAfterNs(w.Spec.Elastic)))
	default:
		when = "after its next save"
	}
	return fmt.Sprintf("grows to %d ranks %s", growsTo(w), when)
}

// updateGrowth creates or changes the growth of w. The wait for a save continues, unless the world
// has run on for lack of its image. A restart would then lose the work since that save.
func (s *State) updateGrowth(w *world, change func(*musterv1.Growth)) {
	growth := cmp.Or(proto.CloneOf(w.rec.Growth), &musterv1.Growth{})
	if w.rec.Growth == nil || s.growthLacksImage(w) {
		growth.SinceNs = s.core.ClockNs
	}
	change(growth)
	s.setGrowth(w, growth)
}

// setGrowth stores the growth of w, which may be nil.
func (s *State) setGrowth(w *world, growth *musterv1.Growth) {
	before := w.rec.Growth.GetHosts()
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Growth = growth })
	s.indexGrowth(w.rec)
	if !slices.Equal(before, growth.GetHosts()) {
		s.announcePrefetch(w, slices.Concat(before, growth.GetHosts()))
	}
}

// dropGrowth gives up the growth of w, if it has one.
func (s *State) dropGrowth(w *world) {
	if w.rec.Growth != nil {
		s.setGrowth(w, nil)
	}
}

// settleGrowth decides what becomes of the growth of w. The first case that applies decides.
func (s *State) settleGrowth(w *world) {
	switch {
	case w.rec.Growth == nil:
		return
	case !MayGrow(w.rec):
		s.dropGrowth(w)
	case w.rec.Stop != 0:
		return // The next attempt takes the growth.
	case len(w.vacant) == 0 && s.growthLacksImage(w):
		return
	case len(w.vacant) > 0 || s.mayResize(w):
		// The world lacks a host, or has no orders yet, as during a pause. It needs no restart.
		s.takeGrowthWithoutRestart(w)
	case s.isReadyToGrow(w):
		ready, _ := s.hostsOfGrowth(w)
		size := Size(w.rec.Spec)
		why := fmt.Sprintf("it grows from %d to %d ranks", size, size+uint32(len(ready))*w.rec.Spec.ProcsPerHost)
		s.restartForResize(w, musterv1.Cause_FAULT_GROWTH, why)
	}
}

// isReadyToGrow reports whether the ranks of w, which has a growth, should end for that growth. All
// of them must be healthy, none may have completed, and there must be no save to wait for.
func (s *State) isReadyToGrow(w *world) bool {
	if w.rec.Condition.Status != musterv1.Status_STATUS_LIVE || !w.isLive() || w.completed > 0 {
		return false
	}
	awaitsFirstSave := w.rec.SavedNs == 0 && !w.rec.Growth.Overdue
	return !awaitsFirstSave && !s.awaitsSaveAfter(w, w.rec.Growth.SinceNs)
}

// defaultGrowAfter applies if Elastic.grow_after_ns is 0.
const defaultGrowAfter = 600 * second

// GrowAfterNs returns how long an elastic world that reports no saves runs before it grows.
func GrowAfterNs(e *musterv1.Elastic) int64 { return cmp.Or(e.GetGrowAfterNs(), defaultGrowAfter) }

// growthDeadline returns when a Live world with a growth stops waiting for its first save.
func (*State) growthDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	awaitsFirstSave := rec.Growth != nil && !rec.Growth.Overdue && rec.SavedNs == 0
	isLive := rec.Condition.Status == musterv1.Status_STATUS_LIVE
	return rec.Condition.SinceNs + GrowAfterNs(rec.Spec.GetElastic()), awaitsFirstSave && isLive
}

// markGrowthOverdue acts at the growthDeadline. settleGrowth then ends the attempt, unless the
// first save is in progress.
func (s *State) markGrowthOverdue(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Growth.Overdue = true })
	s.touch(w)
}

// takeGrowthWithoutRestart tries to take the growth of w within the present attempt.
//
// That can fail although the world has all its hosts, because one of them takes no places anew. The
// world then keeps its growth, since the scheduler would offer the same room again at once.
func (s *State) takeGrowthWithoutRestart(w *world) {
	growth := w.rec.Growth
	sizeBefore := Size(w.rec.Spec)
	hadAllHosts := len(w.vacant) == 0
	s.takeGrowth(w)
	if hadAllHosts && Size(w.rec.Spec) == sizeBefore && s.follows(untakenGrowthIsKept) {
		s.setGrowth(w, growth)
	}
}

// takeGrowth places w anew on the hosts that it still has, followed by those of its growth. The
// growth is dropped in any case. If the world has lost more places than it would gain, or cannot
// have the room, the scheduler decides anew.
func (s *State) takeGrowth(w *world) {
	ready, _ := s.hostsOfGrowth(w)
	s.dropGrowth(w)
	losesNoPlace := w.places.Len()+len(ready) >= int(PlacesOf(w.rec))
	if len(ready) > 0 && s.mayResize(w) && w.places.Len() > 0 && losesNoPlace {
		s.placeOnOwnHosts(w, ready)
	}
}

// placeOnOwnHosts places w anew on the hosts that it has, followed by some further ones. It reports
// whether w could have that room.
func (s *State) placeOnOwnHosts(w *world, further []uint32) bool {
	// Build the Place that the scheduler would propose, so that the same checks apply.
	p := &musterv1.Place{Number: s.core.Number, Anew: true}
	for _, place := range w.places.Values() {
		p.Hosts = append(p.Hosts, place.Host)
	}
	p.Hosts = append(p.Hosts, further...)
	for i := range p.Hosts {
		p.FirstRanks = append(p.FirstRanks, uint32(i)*w.rec.Spec.ProcsPerHost)
	}
	poolWithoutWorld := &planBalance{
		extraRoom:  s.freedBy([]*world{w}),
		allocation: s.holdingOf(w.rec.Team).With(w.rec, w.allocation.Times(-1)),
	}
	hosts, err := s.checkPlace(w, p, poolWithoutWorld)
	if err != nil {
		return false
	}
	s.placeWorld(w, p, hosts)
	return true
}

// The remaining functions answer questions of other rules about the range of sizes.

// MaxSize returns the greatest number of ranks that a world can have; 0 if that is open or unknown.
func MaxSize(spec *musterv1.WorldSpec) uint32 {
	return cmp.Or(spec.GetElastic().GetMaxProcs(), Size(spec))
}

// minSize returns the least number of ranks with which a world can run.
func minSize(spec *musterv1.WorldSpec) uint32 {
	return cmp.Or(spec.GetElastic().GetMinProcs(), Size(spec))
}

// isElasticSize reports whether an elastic world with a valid spec can have a size.
func isElasticSize(spec *musterv1.WorldSpec, size uint64) bool {
	withinRange := size >= uint64(spec.Elastic.MinProcs) && size <= uint64(spec.Elastic.MaxProcs)
	return withinRange && size%uint64(spec.ProcsPerHost) == 0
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

// withElasticShape replaces the shape in the request for an elastic world. The new shape is that of
// the living world w, which may be nil, or else the minimum. So a repeated request is equal to the
// stored spec, whatever size the world has.
func withElasticShape(w *world, u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	e := u.GetSpec().GetElastic()
	if e == nil || checkElastic(u.Spec) != nil { // checkSpec refuses an invalid range later.
		return u
	}
	u = proto.CloneOf(u)
	if w != nil && w.rec.Spec.GetElastic() != nil {
		// If the ranges differ, the refusal then names them instead of the shape.
		u.Spec.Shape = w.rec.Spec.Shape
	} else {
		u.Spec.Shape = shapeOf(e.MinProcs)
	}
	return u
}

// shapeOf returns a shape with one dimension.
func shapeOf(size uint32) *musterv1.Shape { return &musterv1.Shape{Dims: []uint32{size}} }

// spareBytesForShape returns how many bytes a spec may gain when the size of its world changes.
func spareBytesForShape(spec *musterv1.WorldSpec) int {
	if spec.GetElastic() == nil {
		return 0
	}
	return proto.Size(shapeOf(MaxSize(spec))) - proto.Size(spec.Shape)
}

// fitsElastic reports whether the parts of a world's record that concern its size are within their
// bounds.
func (s *State) fitsElastic(w *musterv1.WorldRecord) bool {
	growth := w.Growth
	if w.Spec.GetElastic() == nil {
		return growth == nil
	}
	hasPlacesOfSpec := len(w.FirstRanks) == 0 && !w.ProcsPerHostChosen
	if checkElastic(w.Spec) != nil || !hasPlacesOfSpec {
		return false
	}
	if growth == nil {
		return true
	}
	return fitsGrowth(w.Spec, growth.Hosts) && s.arePast(growth.SinceNs) && fits(growth, 9*MaxClaimed)
}
