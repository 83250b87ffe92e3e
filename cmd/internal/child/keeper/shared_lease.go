package keeper

import (
	"sync/atomic"
	"time"
)

// An agent tells all its keepers the lease of its host through one page of shared memory. So a
// renewal is one store, whatever the number of keepers, and no disk can delay it. The page lives as
// long as any of them has it, and the next agent continues to use it.
//
// rules_member_pause.go in package fsm explains why these deadlines are safe.

// Lease is the content of that page. All times are on the clock of Uptime. Keepers of later
// releases read it, so fields may only be appended.
type Lease struct {
	token     atomic.Int64
	granted   atomic.Int64  // the end of the lease that a leader has last acknowledged
	confirmed atomic.Uint64 // the cluster knows that the host has accepted all orders up to this one
	extended  atomic.Int64  // replaces granted if it is later
	// No pause is due between these two times, since the cluster has had no leader.
	postponedFrom, postponedUntil atomic.Int64
}

// LeaseID names the page of an agent. The kernel reuses the numbers of segments, hence the token.
type LeaseID struct {
	Segment int
	Token   int64
}

// Pause says when a keeper pauses its program.
type Pause struct {
	Lease LeaseID
	// Order is the spawn order of the run.
	Order uint64
	// After is the time from the end of the lease to the pause, once the order is confirmed.
	After time.Duration
	// OnlyUnconfirmed means that no pause is due from then on.
	OnlyUnconfirmed bool
}

// Grant stores the answer of a leader. Only one goroutine may call the methods that store.
func (l *Lease) Grant(end time.Duration, confirmedOrder uint64) {
	l.granted.Store(max(l.granted.Load(), int64(end)))
	l.confirmed.Store(max(l.confirmed.Load(), confirmedOrder))
}

// End returns the end of the last lease that a leader has granted.
func (l *Lease) End() time.Duration { return time.Duration(l.granted.Load()) }

// Extend adds a time to the present lease. 0 gives an earlier extension up.
func (l *Lease) Extend(by time.Duration) { l.extended.Store(l.granted.Load() + int64(by)) }

// Postpone delays the pauses that become due from now on. It saves none that was due before.
func (l *Lease) Postpone(now, until time.Duration) {
	if int64(now) > l.postponedUntil.Load() {
		l.postponedFrom.Store(int64(now))
	}
	l.postponedUntil.Store(max(l.postponedUntil.Load(), int64(until)))
}

// Verdict is what a Lease means for one program at one moment.
type Verdict struct {
	// MayRun means that no pause is due. MayResume also ends a pause, which takes a leader's answer.
	MayRun, MayResume bool
	// NextCheck is when the verdict may have become worse; 0 = never.
	NextCheck time.Duration
}

// overtimeCheck is the time between two checks beyond the granted lease, since the agent may give
// an extension up.
const overtimeCheck = time.Second

// Judge applies the lease to the program of a Spec that has a Pause.
func (l *Lease) Judge(spec *Spec, now time.Duration) Verdict {
	var wait time.Duration
	if l.confirmed.Load() >= spec.Pause.Order {
		if spec.Pause.OnlyUnconfirmed {
			return Verdict{MayRun: true, MayResume: true}
		}
		wait = spec.Pause.After
	}
	deadline := max(l.End(), spec.StartBy) + wait // the order to start is a leader's answer, too
	if now < deadline {
		return Verdict{MayRun: true, MayResume: true, NextCheck: deadline}
	}
	deadline = max(deadline, time.Duration(l.extended.Load())+wait)
	until := time.Duration(l.postponedUntil.Load()) // first, since Postpone stores it last
	if time.Duration(l.postponedFrom.Load()) <= deadline {
		deadline = max(deadline, until)
	}
	return Verdict{MayRun: now < deadline, NextCheck: min(deadline, now+overtimeCheck)}
}
