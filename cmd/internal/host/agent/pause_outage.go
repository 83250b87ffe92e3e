package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
)

// An outage of the servers pauses nothing, since a cluster without a majority starts no successor.
// When the lease runs low, the agent polls the voters. A voter is out if it refuses connections,
// answers that it has no leader, or has begun an empty cluster. Silence shows nothing.
//
// One poll is too weak: two followers can be out in turn while their leader keeps its majority. So
// the same majority must be out in two polls, further apart than a leader lasts without one. Any
// leader has then begun after the first poll, and starts no successor within a lease. One poll is
// enough only if all voters are out, since they include the leader.
//
// For example, with a lease of 10 s the last report is sent at 0 s, and two of three servers crash.
// The polls at 4 s and 5 s postpone the pause to 14 s, and the one at 7 s postpones it to 15 s.

// These are parts of the lease.
const (
	lowLeaseTenths = 6  // the polls begin when so many tenths are left
	pollShare      = 10 // the timeout of a poll, and the pause after the first
	steadyShare    = 5  // the pause once an outage is known, so that a large pool delays no election
)

// poll is the result of asking all voters once.
type poll struct {
	began time.Duration // on the clock of Machine.Uptime
	out   []string      // the voters that are out
}

// followOutages postpones the pauses while the cluster has no majority, until ctx ends.
func (a *Agent) followOutages(ctx context.Context) {
	l := &a.lease
	var last poll
	for pause := time.Duration(0); l.page != nil; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		facts := l.presentFacts()
		untilLow := l.page.End() - facts.Length*lowLeaseTenths/10 - a.machine.Uptime()
		if untilLow > 0 {
			last, pause = poll{}, untilLow
			continue
		}
		if len(facts.Voters) == 0 || !a.hasRunsThatPause() {
			last, pause = poll{}, max(facts.Length, time.Second)/pollShare
			continue
		}
		next := a.pollVoters(ctx, facts)
		allAreOut := len(next.out) == len(facts.Voters)
		if allAreOut {
			last = next
		}
		pause = facts.Length / pollShare
		if sharesMajority(last, next, len(facts.Voters)) {
			l.mu.Lock()
			l.page.Postpone(a.machine.Uptime(), last.began+facts.Length)
			l.mu.Unlock()
			pause = facts.Length / steadyShare
		}
		last = poll{}
		if !allAreOut {
			last, pause = next, max(pause, 2*facts.LeaderTimeout)
		}
	}
}

// hasRunsThatPause also counts the runs of the earlier agent while this one has not joined.
func (a *Agent) hasRunsThatPause() bool {
	if a.member.Load() == nil {
		return slices.ContainsFunc(a.orders, func(o *musterv1.Order) bool { return o.GetSpawn().GetPause() != nil })
	}
	return slices.ContainsFunc(a.all(), func(one *run) bool { return one.rank.Order.GetPause() != nil && !one.isPaused() })
}

func (a *Agent) pollVoters(ctx context.Context, facts statedir.Lease) poll {
	result := poll{began: a.machine.Uptime()}
	ctx, cancel := context.WithTimeout(ctx, facts.Length/pollShare)
	defer cancel()
	isOut := make([]bool, len(facts.Voters))
	var asking sync.WaitGroup
	for i, voter := range facts.Voters {
		asking.Go(func() { isOut[i] = a.cfg.Client.IsOut(ctx, voter, facts.Cluster) })
	}
	asking.Wait()
	for i, voter := range facts.Voters {
		if isOut[i] {
			result.out = append(result.out, voter)
		}
	}
	return result
}

// sharesMajority reports whether more than half of all voters were out in both polls.
func sharesMajority(first, second poll, voters int) bool {
	both := 0
	for _, voter := range first.out {
		if slices.Contains(second.out, voter) {
			both++
		}
	}
	return both > voters/2
}

// followLeaseFacts stores changes of the voters until ctx ends. It is apart from followOutages,
// which no disk must delay.
func (a *Agent) followLeaseFacts(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.lease.changed:
			_ = a.storeLease() // the next start reports a disk that fails
		}
	}
}
