package agent

import (
	"reflect"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Keepers pause their programs when the lease of the host has ended, and read that lease from a
// page that the agent writes. This file passes the answers of the leader on to that page, and ends
// pauses. pause_outage.go postpones them. rules_member_pause.go in package fsm has the whole model.

// featurePause means that the keepers of this agent follow SpawnOrder.Pause.
const featurePause = "pause"

// hostLease is the lease of a host, as its keepers see it.
type hostLease struct {
	page    *keeper.Lease // nil if the machine has no shared memory
	changed chan struct{} // the facts may have to be stored

	mu    sync.Mutex // also serializes the stores to page
	facts statedir.Lease

	storing chan struct{} // capacity one: full while the disk is waited for
	stored  statedir.Lease
}

func (l *hostLease) presentFacts() statedir.Lease {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.facts
}

// openLease continues with the page of the earlier agent, or creates one.
func (a *Agent) openLease() {
	l := &a.lease
	l.stored = a.cfg.State.Lease()
	l.facts, l.changed, l.storing = l.stored, make(chan struct{}, 1), make(chan struct{}, 1)
	var err error
	l.page, l.facts.Page, err = a.machine.OpenLease(l.stored.Page)
	if err != nil && !a.cfg.NeverPauses {
		a.log.Warn("this host cannot pause its ranks, so a rank may run twice while the host is cut off; "+
			"allow System V shared memory", "error", err)
	}
}

// pausesRuns reports whether the host offers featurePause.
func (a *Agent) pausesRuns() bool { return a.lease.page != nil && !a.cfg.NeverPauses }

// storeLease writes the facts of the lease for the next agent, if they have changed.
func (a *Agent) storeLease() error {
	l := &a.lease
	l.storing <- struct{}{}
	defer func() { <-l.storing }()
	facts := l.presentFacts()
	if reflect.DeepEqual(facts, l.stored) {
		return nil
	}
	if err := a.cfg.State.KeepLease(facts); err != nil {
		return err
	}
	l.stored = facts
	return nil
}

// keepLeasePage makes sure that the next agent finds the page on which this run will depend.
func (s *rankStart) keepLeasePage() error {
	if s.order.GetPause() == nil {
		return nil
	}
	if err := s.agent.storeLease(); err != nil {
		return unwellError{err}
	}
	return nil
}

// setPause lets the keeper pause the rank as its order says.
func (s *rankStart) setPause() error {
	if pause := s.order.GetPause(); pause != nil && s.agent.lease.page != nil {
		s.spec.Pause = &keeper.Pause{
			Lease:           s.agent.lease.presentFacts().Page,
			Order:           s.rank.Number,
			After:           time.Duration(pause.GetAfterNs()),
			OnlyUnconfirmed: pause.GetOnlyUnconfirmed(),
		}
	}
	return nil
}

// RenewLease implements client.PauseHandler.
func (a *Agent) RenewLease(grant client.Grant) {
	l := &a.lease
	if l.page == nil {
		return
	}
	now := a.machine.Uptime() // read first, so that a delay makes the lease shorter
	left := time.Until(grant.End)
	l.mu.Lock()
	l.page.Grant(now+left, grant.Confirmed)
	l.page.Extend(grant.Extension)
	l.noteSettings(grant.Lease, grant.Voters, grant.Settings)
	l.mu.Unlock()
	if left > 0 {
		a.resumeRuns(now)
	}
}

// noteSettings keeps what the host must know during an outage. The caller holds l.mu.
func (l *hostLease) noteSettings(length time.Duration, voters []string, settings *musterv1.MemberSettings) {
	facts := statedir.Lease{
		Page: l.facts.Page, Length: length, Voters: voters,
		LeaderTimeout: time.Duration(settings.GetLeaderTimeoutNs()), Cluster: settings.GetClusterId(),
	}
	if reflect.DeepEqual(facts, l.facts) {
		return
	}
	l.facts = facts
	select {
	case l.changed <- struct{}{}:
	default:
	}
}

// resumeRuns lets the paused runs go on that still hold their ranks, and the commands beside them.
func (a *Agent) resumeRuns(now time.Duration) {
	for _, one := range a.all() {
		if since := one.program.PausedAt(); since != 0 && one.rank.HoldsRank() {
			one.log.Info("rank goes on after a pause", "paused", (now - since).Round(time.Millisecond))
			one.rank.Resumed(now - since) // first, since the program may fail at once
			one.program.Resume()
		}
	}
	for key, value := range a.commands.Range {
		guest, rank := value.(*command).program, key.(*client.Command).Rank
		if guest != nil && guest.PausedAt() != 0 && rank != nil && rank.HoldsRank() {
			guest.Resume()
		}
	}
}

// KillRank implements client.PauseHandler.
func (a *Agent) KillRank(rank *client.Rank, reason string) { a.StopRank(rank, 0, reason) }

// isPaused reports whether the keeper has paused the program.
func (r *run) isPaused() bool { return r.rank.Order.GetPause() != nil && r.program.PausedAt() != 0 }
