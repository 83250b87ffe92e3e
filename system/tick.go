package system

import (
	"context"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/health"
)

// The next leader's clock starts at the time of the last entry, so a leader change loses the
// cluster time since then. A leader with nothing else to write bounds that loss with a Tick. The
// expiry of a lease never waits for a Tick, since its own entry has the time.
//
// Each entry costs every server a synced write, so an idle leader ticks rarely. Views compute ages
// from the last entry too, so a leader is never idle while a world lives. Three rules keep a dead
// host from living on the lost time:
//
//   - The rare interval is at most the grace, which a leader change may add to a lease anyway.
//   - A leader is idle only after every member has reported to it, or has expired. So all leaders
//     that are elected after a member's death tick often, and the longer loss cannot repeat.
//   - A leader is idle only after idleAfter, so that a series of brief terms still moves the clock.
//
// For example, a host reports at 20 s and dies, and the idle leader crashes at 21 s. The next
// leader starts at 20 s, and ticks often until the host expires at 30 s.

const (
	// tickInterval is how long the leader writes nothing before it writes a Tick, or the shortest
	// lease divided by delayShare if that is longer, up to maxTickInterval.
	tickInterval    = 100 * time.Millisecond
	maxTickInterval = 500 * time.Millisecond
	// idleTickInterval puts one Tick between two heartbeats at the default report interval.
	idleTickInterval = 1100 * time.Millisecond
	// idleAfter is how long a leader must have written only reports and Ticks to be idle.
	idleAfter = 2 * time.Second
)

// tick requests a Tick if nothing was written for an interval while deadlines depend on the clock,
// or while the state has the date of a wall clock that was ahead.
func (l *leadership) tick() {
	l.mu.Lock()
	lastSeal := l.lastSeal
	isQuiet := l.now().Sub(l.lastWork) >= idleAfter
	l.mu.Unlock()
	silence := l.now().Sub(lastSeal) + clock.Interval/2 // so that the nearest check ticks
	if silence < min(max(tickInterval, l.collector.maxDelay), maxTickInterval) {
		return
	}
	hasTimers := l.timers.Len() > 0
	isDue := false
	l.state.Read(func(s *fsm.State) {
		needsClock := hasTimers || s.HasAllowances() || s.AccessExpires() || s.AwaitsBeginTime() || s.WallMs() > l.wallMs()
		mayWait := isQuiet && silence < l.idleInterval(s)
		isDue = needsClock && !mayWait
	})
	if !isDue {
		return
	}
	l.mu.Lock()
	l.tickDue = true
	l.mu.Unlock()
	l.term.Poke()
}

// idleInterval returns the time between the Ticks of an idle leader; 0 if it must tick often.
// Reads check a credential against the time of the last entry, so its expiry does need a Tick.
func (l *leadership) idleInterval(s *fsm.State) time.Duration {
	allReported := l.rollCall.advance(s)
	if !allReported || s.HasLivingWorlds() || s.AccessExpiresWithin(idleTickInterval+clock.Interval) {
		return 0
	}
	return min(idleTickInterval, time.Duration(s.Settings().GetGraceNs())-clock.Interval)
}

// rollCall finds out whether every member with a lease has reported in this term.
type rollCall struct {
	sinceNs int64    // the cluster time at which the term began
	next    fsm.Slot // no slot below it has a silent member
}

// advance checks at most health.MaxRound further slots, and reports whether none is left.
func (r *rollCall) advance(s *fsm.State) (isComplete bool) {
	end := min(r.next+health.MaxRound, s.Slots())
	for r.next < end && !s.SilentSince(r.next, r.sinceNs) {
		r.next++
	}
	return r.next >= s.Slots()
}

// ExtendLeases moves the pause deadlines of all living hosts, for a leader that is about to stop
// and leaves no majority. It does nothing if no host pauses its runs.
func (s *System) ExtendLeases(ctx context.Context) (isExtended bool, _ error) {
	l, err := s.admitted()
	if err != nil {
		return false, err
	}
	isNeeded := false
	l.state.Read(func(st *fsm.State) { isNeeded = st.HasPausingHosts() })
	if !isNeeded {
		return false, nil
	}
	_, err = l.term.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{Stopping: true}}})
	return err == nil, err
}
