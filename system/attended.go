package system

import (
	"context"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/scheduler"
)

// Callers of older releases hold no lease (leases.go), so their queries stand in for one.
//
// A waiting world with fsm.AttendedLabel is stopped after more than maxAbsences checks without a
// query of its owner, which is a minute. A new leader counts from zero.
const attendanceInterval, maxAbsences = 5 * time.Second, 12

// attendance counts those checks, by generation. Safe for concurrent use.
type attendance struct {
	mu       sync.Mutex
	absences map[uint64]int
}

// renew notes that the owner of a world has queried it.
func (a *attendance) renew(generation uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.absences, generation)
}

// check returns the abandoned worlds of a queue, and forgets those that no longer wait.
func (a *attendance) check(queue []scheduler.Waiting) (abandoned []*musterv1.WorldRecord) {
	a.mu.Lock()
	defer a.mu.Unlock()
	absences := map[uint64]int{}
	for _, waiting := range queue {
		if w := waiting.Record(); fsm.IsAttended(w) && w.Spec.GetLease() == nil {
			if absences[w.Generation] = a.absences[w.Generation] + 1; absences[w.Generation] > maxAbsences {
				abandoned = append(abandoned, w)
			}
		}
	}
	a.absences = absences
	return abandoned
}

// stopAbandoned runs until ctx ends. The next check finds a world again whose stop has failed.
func (l *leadership) stopAbandoned(ctx context.Context) {
	for clock.Sleep(ctx, attendanceInterval) {
		abandoned := l.attended.check(l.planner.latest().Queue)
		for _, w := range abandoned[:min(len(abandoned), maxObserved)] {
			world := fsm.LeasedJob{Name: w.World, Generation: w.Generation, IsWorld: true}
			_, _ = l.term.Propose(ctx, stopByLeader(world, "its caller has gone"))
		}
	}
}
