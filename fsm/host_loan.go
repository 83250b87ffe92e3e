package fsm

import (
	"errors"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The scheduler lends reserved room to preemptible worlds. The state stores whose room it was, so
// that the next leader also lets those worlds take it back.

// MaxLenders bounds WorldRecord.lenders.
const MaxLenders = 8

// StoresLoans reports whether the rules allow loans of reserved room.
func (s *State) StoresLoans() bool { return s.follows(reservedRoomIsLent) }

// noteLenders stores the lenders of a Place. A world that only replaces some hosts keeps its own.
func (s *State) noteLenders(w *world, p *musterv1.Place) {
	if s.StoresLoans() && w.places.Len() == 0 && len(w.rec.Lenders)+len(p.Lenders) > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Lenders = p.Lenders[:min(len(p.Lenders), MaxLenders)] })
	}
}

// recall preempts worlds in the room of w. It makes no claim, since the rest of that room is held
// until time limits end. w may have inherited their loans from another lender.
func (s *State) recall(w *world, p *musterv1.Preempt) *musterv1.Outcome {
	victims, err := s.checkVictims(w, p)
	if slices.ContainsFunc(victims, func(v *world) bool { return len(v.rec.Lenders) == 0 }) {
		err = errors.New("a victim has no loan")
	}
	if err != nil {
		return refusePlan(err)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Recalls = true })
	return s.markVictims(w, victims)
}
