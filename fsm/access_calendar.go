package fsm

import (
	"cmp"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// calendar converts cluster time to wall time, for display. The two drift apart while there is no
// leader, and each event has both. A calendar stays valid when the State changes.
type calendar struct {
	clockNs, wallMs int64 // of the last entry
	events          []*musterv1.Event
}

func (s *State) calendar() calendar {
	return calendar{s.core.ClockNs, s.core.WallMs, s.events.cluster}
}

// unixMs returns the wall time at a past cluster time, by the next event of the same leader.
func (c calendar) unixMs(ns int64) int64 {
	const millisecond = int64(time.Millisecond)
	if len(c.events) == 0 || ns > c.events[len(c.events)-1].ClockNs {
		return c.wallMs + (ns-c.clockNs)/millisecond
	}
	i, _ := slices.BinarySearchFunc(c.events, ns, func(e *musterv1.Event, ns int64) int { return cmp.Compare(e.ClockNs, ns) })
	if i == len(c.events) || i > 0 && c.events[i].Kind == musterv1.Event_KIND_LEADER {
		i--
	}
	return c.events[i].WallMs + (ns-c.events[i].ClockNs)/millisecond
}
