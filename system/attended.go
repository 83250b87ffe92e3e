package system

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/scheduler"
)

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
		if w := waiting.Record(); fsm.IsAttended(w) {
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
	// A stop needs a caller with rights. Only those who may stop a world can give it the label.
	leader := &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: "the leader"}
	for clock.Sleep(ctx, attendanceInterval) {
		abandoned := l.attended.check(l.planner.latest().Queue)
		for _, w := range abandoned[:min(len(abandoned), maxObserved)] {
			meta := &musterv1.RequestMeta{Id: make([]byte, 16)}
			rand.Read(meta.Id)
			_, _ = l.term.Propose(ctx, &musterv1.Command{Caller: leader, Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{
				Meta: meta, Worlds: []string{w.World}, Generation: w.Generation, Reason: "its caller has gone",
			}}})
		}
	}
}
