package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file foresees which worlds lose their work by a planned drain. The operator finds that in
// the view of the host, and the owner in the trouble of the job. The first matching row decides:
//
//	the world                                effect
//	stops already, or has left the host      none
//	reaches its time limit before the drain  none
//	is not restarted                         stop
//	has reported a save, or its job has      none: it moves after a save (rules_pool_moves.go)
//	any other                                restart
//
// TestPlannedDrain_NamesTheJobsThatItEnds in cmd/testing/e2e/process shows these cases.

// drainEffectOnPlace returns what the planned drain of h does to the world of one of its places.
func (s *State) drainEffectOnPlace(h *host, p *musterv1.PlaceRecord) musterv1.HostedPlace_DrainEffect {
	w := s.worlds[p.World]
	if !h.awaitsDrain() || s.placeHasEnded(w, p) {
		return musterv1.HostedPlace_DRAIN_EFFECT_UNSPECIFIED
	}
	return s.drainEffect(w, h)
}

// drainEffect returns what the planned drain of h does to a world that runs there.
func (s *State) drainEffect(w *world, h *host) musterv1.HostedPlace_DrainEffect {
	atNs, _ := h.drainAt()
	if w.rec.Stop != 0 || s.endsBy(w, atNs) {
		return musterv1.HostedPlace_DRAIN_EFFECT_UNSPECIFIED
	}
	j := s.jobThatMoves(w)
	if j == nil && w.rec.Spec.GetRestart() == nil {
		return musterv1.HostedPlace_DRAIN_EFFECT_STOP
	}
	hasSaved := func(each *world) bool { return each.rec.SavedNs != 0 }
	if s.hasBegunAnySave(w) || (j != nil && slices.ContainsFunc(j.worlds(), hasSaved)) {
		return musterv1.HostedPlace_DRAIN_EFFECT_UNSPECIFIED
	}
	return musterv1.HostedPlace_DRAIN_EFFECT_RESTART
}

// delaysDrain reports whether a waiting drain of its host would wait for the world of a place.
func (s *State) delaysDrain(p *musterv1.PlaceRecord) bool {
	return s.follows(drainsWait) && !s.mayBeMoved(s.worlds[p.World])
}

// describeDrainLoss describes the next planned drain of a host of w; "" if w loses no work by it.
func (s *State) describeDrainLoss(w *world) string {
	h, _ := s.nextDrained(w)
	if h == nil {
		return ""
	}
	switch s.drainEffect(w, h) {
	case musterv1.HostedPlace_DRAIN_EFFECT_STOP:
		return fmt.Sprintf("it is stopped in %s, when host %s is drained", s.ageText(int64(s.drainIn(h))), h.name)
	case musterv1.HostedPlace_DRAIN_EFFECT_RESTART:
		return fmt.Sprintf("it must restart in %s, when host %s is drained, and has reported no checkpoint",
			s.ageText(int64(s.drainIn(h))), h.name)
	}
	return ""
}
