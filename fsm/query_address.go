package fsm

import (
	"cmp"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Locate returns the address of the worker that holds p's seat, whatever incarnation p names. A
// worker without an address has that of its world.
func (s *State) Locate(p *musterv1.ProcRef) *musterv1.Located {
	m := id.SeatOf(p)
	out := &musterv1.Located{Proc: m.Ref(0)}
	if rec := s.holder(m); rec != nil {
		out.Proc, out.Address = rec.ref(), rec.address()
	}
	if w := s.worlds[m.World]; w != nil {
		out.Address = cmp.Or(out.Address, w.rec.Spec.GetAddress())
	}
	return out
}

// holder returns the record of the member that holds a seat, Detached or not; nil if it is vacant.
func (s *State) holder(m id.Seat) *record {
	if _, rec := s.lookup(m); rec != nil {
		return rec
	}
	return s.detached[m]
}

// Addressee returns the worker that receives a message for p, with its present incarnation. If
// there is none, it returns the reason instead, also in words. If p names an incarnation, only that
// one can receive it.
func (s *State) Addressee(p *musterv1.ProcRef) (to *musterv1.ProcRef, delivery musterv1.Delivery, why string) {
	m := id.SeatOf(p)
	rec := s.holder(m)
	if rec == nil {
		delivery, why = s.whyVacant(m)
		return nil, delivery, why
	}
	if named := p.GetIncarnation(); named != 0 && named != rec.incarnation {
		return nil, musterv1.Delivery_DELIVERY_SUPERSEDED,
			fmt.Sprintf("%s now is incarnation %d, not %d", m, rec.incarnation, named)
	}
	if rec.mode() != musterv1.Mode_MODE_DETACHED {
		switch rec.health {
		case musterv1.Health_HEALTH_FAILED, musterv1.Health_HEALTH_COMPLETED, musterv1.Health_HEALTH_STOPPED:
			return nil, musterv1.Delivery_DELIVERY_ENDED, fmt.Sprintf("%s is %s", m, HealthName(rec.health))
		}
		if rec.isHosted() && !rec.claimed {
			return nil, musterv1.Delivery_DELIVERY_NOT_JOINED,
				fmt.Sprintf("a host runs %s, and its program has not joined", m)
		}
	}
	return rec.ref(), musterv1.Delivery_DELIVERY_UNSPECIFIED, ""
}

func (s *State) whyVacant(m id.Seat) (musterv1.Delivery, string) {
	if s.worlds[m.World] != nil {
		return musterv1.Delivery_DELIVERY_UNKNOWN_PROC, m.String() + " has not joined"
	}
	if old := s.latestEnded(m.World); old != nil {
		return musterv1.Delivery_DELIVERY_ENDED, fmt.Sprintf("world %s has ended (%s)", m.World, StatusName(old.Condition.Status))
	}
	return musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, "there is no world " + m.World
}

// moved reports to the leader that the address or the incarnation of a worker has changed.
func (s *State) moved(rec *record) {
	if rec.role() != musterv1.Role_ROLE_HOST {
		s.entry.effects.Moved = append(s.entry.effects.Moved, rec.ref())
	}
}

// movedWorld is moved for all workers of a world that gets an address, or loses it.
func (s *State) movedWorld(rec *musterv1.WorldRecord) {
	if rec.Spec.GetAddress() != "" {
		s.entry.effects.MovedWorlds = append(s.entry.effects.MovedWorlds, rec.World)
	}
}

// hasMoved reports whether the holder of a seat, nil before the first one, has another address or
// incarnation now.
func hasMoved(before, now *record) bool {
	return before == nil || before.incarnation != now.incarnation || before.address() != now.address()
}
