package fsm_test

import (
	"fmt"

	"muster/fsm"
)

// timerIndex is a leader's index of timers: it learns them when its term begins, and then from the
// effects of entries. It would miss a deadline that is earlier than the one that it knows.
type timerIndex map[timerKey]int64

type timerKey struct {
	kind fsm.TimerKind
	slot fsm.Slot
	id   uint64
}

func keyOf(t fsm.Timer) timerKey { return timerKey{t.Kind, t.Slot, t.ID} }

func (x *timerIndex) follow(s *fsm.State, a fsm.Applied, newTerm bool) error {
	if *x == nil || newTerm || a.Effects.Restored {
		*x = timerIndex{}
		for t := range s.Timers() {
			(*x)[keyOf(t)] = t.AtNs
		}
		return nil
	}
	for _, t := range a.Effects.Timers {
		if at, ok := (*x)[keyOf(t)]; !ok || t.AtNs < at {
			(*x)[keyOf(t)] = t.AtNs
		}
	}
	kept := timerIndex{}
	for t := range s.Timers() {
		at, ok := (*x)[keyOf(t)]
		if !ok || at > max(t.AtNs, s.ClockNs()) {
			return fmt.Errorf("the leader would miss timer %+v: known %t, at %d", t, ok, at)
		}
		if at <= s.ClockNs() {
			at = t.AtNs // the leader has seen it pass
		}
		kept[keyOf(t)] = at
	}
	*x = kept
	return nil
}
