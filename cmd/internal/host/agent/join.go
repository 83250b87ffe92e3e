package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// Pauses between attempts to join.
	firstPause   = time.Second
	longestPause = 5 * time.Second
	// holdTimeout is how long an agent waits for the name of a host that another agent still holds.
	// The cluster frees it two seconds after the session of that agent has ended.
	holdTimeout = 5 * time.Second
)

// join makes the agent a host, with the ranks of the agent before it. It returns no member and no
// error if ctx ends first.
//
// A start that fails is usually a mistake in a flag or a credential. So it leaves the programs of
// the earlier agent to the next one, and so does an operator who interrupts such a start. Only an
// agent that is stopped while its own servers are away ends them, as it would after its join.
func (a *Agent) join(ctx context.Context, hurry <-chan struct{}) (*client.Member, error) {
	last := a.cfg.State.LastJoin()
	m, refused, err := a.enter(ctx, last)
	if err == nil {
		return m, nil
	}
	if ctx.Err() != nil && !refused && last.MayBeOf(a.cfg.Client.Servers()) {
		a.abandon(hurry)
		return nil, nil
	}
	running := a.hasKeepers()
	for _, program := range a.adopted {
		program.Close()
	}
	const goOn = "the programs of this host go on for --keep: to keep them, start the agent with its earlier flags and credential"
	switch {
	case ctx.Err() != nil:
		if running {
			a.log.Warn("stopped before the cluster accepted this agent; " + goOn)
		}
		return nil, nil
	case !running:
		return nil, err
	case client.Denied(err):
		return nil, fmt.Errorf("%w; %s, and delete a newer token from --state-dir", err, goOn)
	}
	return nil, fmt.Errorf("%w; %s", err, goOn)
}

// hasKeepers reports whether a keeper of the earlier agent still runs. A copy of a state directory
// has none.
func (a *Agent) hasKeepers() bool {
	for _, program := range a.adopted {
		if program.Kept() {
			return true
		}
	}
	return false
}

// enter sends joins, without end while no server answers. refused reports whether servers have
// refused one of them.
func (a *Agent) enter(ctx context.Context, last statedir.LastJoin) (m *client.Member, refused bool, err error) {
	cfg := client.MemberConfig{
		Key: a.cfg.State.Key(), Machine: a.cfg.Name, Labels: a.cfg.Labels, TakeOver: a.cfg.TakeOver,
		Keepers: func() int { return len(a.all()) + a.keepers.Ready() },
		Host:    cautious{a}, Offer: a.offer(),
		Resumed: append([]*musterv1.Order{}, a.orders...), OnRejoin: a.joined, Check: a.checkRank, NeedsCheck: a.needsCheck,
		Fetch: a.fetch, Usage: a.usage.Load, Commands: a.cfg.Inherited.take(),
		Rename: a.cfg.State.IsOriginal(last) || a.hasKeepers(), // only a copy of the directory must not take its host along
	}
	logged, began := "", time.Now()
	a.contact.waitFor("a leader")
	for attempt, pause := 2, firstPause; ; pause = min(2*pause, longestPause) {
		a.refreshAddress()
		cfg.Address = "tcp:" + a.cfg.Advertise
		joining, cancel := context.WithTimeout(ctx, 10*time.Second)
		m, err = a.cfg.Client.Join(joining, cfg)
		cancel()
		held := client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_ALREADY_EXISTS
		switch {
		case err == nil:
			a.cfg.State.NoteJoin(cfg.Machine, a.cfg.Client.Servers())
			a.contact.waitFor("")
			a.log.Info("joined", "host", cfg.Machine, "incarnation", m.Incarnation())
			if surplus, err := a.isSurplus(ctx, m); err != nil || surplus {
				leaving, cancel := context.WithTimeout(context.Background(), leaveTimeout)
				defer cancel()
				return nil, false, errors.Join(cmp.Or(err, ErrSurplus), m.Leave(leaving))
			}
			return m, false, nil
		case cfg.Rename && cannotRename(err):
			keeps := len(a.orders) > 0 || a.cfg.FollowName && client.Denied(err)
			if cfg.Rename = false; last.Name != "" && last.Name != cfg.Machine && keeps {
				a.log.Warn("this host keeps its earlier name, since the cluster refuses the new one",
					"name", last.Name, "wanted", cfg.Machine, "reason", err)
				cfg.Machine, a.cfg.Name = last.Name, last.Name
			}
			continue
		case a.cfg.AnyName && (held || isTaken(err)):
			cfg.Machine = fmt.Sprintf("%s-%d", a.cfg.Name, attempt)
			attempt++
			continue
		}
		refused = refused || isRefusal(err)
		restorable := client.Unrecognized(err) && len(a.adopted) > 0 // a restore may bring its identity back
		if ctx.Err() != nil || !restorable && !mayRetry(err) && (!held || time.Since(began) > holdTimeout) {
			return nil, refused, err
		}
		if client.Unrecognized(err) {
			a.contact.update(true, err)
		} else if logged != err.Error() {
			logged = err.Error()
			a.log.Warn("not joined yet; retrying", "error", err)
			a.contact.waitFor("its join: " + reasonOf(err))
		}
		select {
		case <-ctx.Done():
			return nil, refused, ctx.Err()
		case <-time.After(pause):
		}
	}
}

// isTaken reports whether a join failed because the name belongs to another identity.
func isTaken(err error) bool {
	return client.Denied(err) && client.RefusalOf(err).GetField() == "machine"
}

// cannotRename reports whether a join may have failed only because the host must keep its name: the
// cluster has rules of version 1, or the credential is bound to that name.
func cannotRename(err error) bool {
	reason := client.RefusalOf(err).GetReason()
	return reason == musterv1.Reason_REASON_UNSUPPORTED || reason == musterv1.Reason_REASON_NOT_ALLOWED && !isTaken(err)
}

// isRefusal reports whether servers have refused a join for another reason than an election.
func isRefusal(err error) bool {
	passing := []musterv1.Reason{
		musterv1.Reason_REASON_UNSPECIFIED, musterv1.Reason_REASON_NO_LEADER, musterv1.Reason_REASON_NOT_LEADER,
		musterv1.Reason_REASON_NOT_SERVING, musterv1.Reason_REASON_DROPPED, musterv1.Reason_REASON_STALE,
	}
	return client.Unrecognized(err) || !client.OutcomeUnknown(err) && !slices.Contains(passing, client.RefusalOf(err).GetReason())
}

func (a *Agent) joined(p *musterv1.ProcRef) {
	a.mu.Lock()
	a.again = true
	a.mu.Unlock()
	a.log.Info("joined again", "incarnation", p.GetIncarnation())
}

// isSurplus reports whether all hosts of the world that this one is reserved for are there without
// it.
func (a *Agent) isSurplus(ctx context.Context, m *client.Member) (bool, error) {
	if a.cfg.Hosts == 0 {
		return false, nil
	}
	answer, err := a.cfg.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{World: a.cfg.Offer.GetWorlds()[0].GetWorld()})
	others := 0
	for _, h := range answer.GetHosts() {
		if len(h.GetPlaces()) > 0 && h.GetProc().GetRank() != m.Proc().GetRank() {
			others++
		}
	}
	return others >= a.cfg.Hosts, err
}

// awaitSurplus closes surplus if the world gets all its hosts without this one. The cluster places
// a world after the joins, so the check at the join misses hosts that arrive together.
func (a *Agent) awaitSurplus(ctx context.Context, m *client.Member, surplus chan<- struct{}) {
	for pause := firstPause; a.cfg.Hosts > 0; pause = min(2*pause, time.Minute) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if a.ordered.Load() {
			return
		}
		if is, _ := a.isSurplus(ctx, m); is { // the next read may succeed
			close(surplus)
			return
		}
	}
}

// mayRetry reports whether joining can succeed later without a change to this agent.
func mayRetry(err error) bool {
	if errors.Is(err, client.ErrNoAnswer) || errors.Is(err, context.DeadlineExceeded) || client.OutcomeUnknown(err) {
		return true
	}
	switch client.RefusalOf(err).GetReason() {
	case musterv1.Reason_REASON_NO_LEADER, musterv1.Reason_REASON_NOT_LEADER, musterv1.Reason_REASON_NOT_SERVING,
		musterv1.Reason_REASON_DROPPED, musterv1.Reason_REASON_FULL, musterv1.Reason_REASON_DISK,
		musterv1.Reason_REASON_RESTORING:
		return true
	}
	return false
}

// abandon asks the programs of the earlier agent to end, and waits until they have. It kills those
// that still run when hurry is closed. The next agent reports how they ended.
func (a *Agent) abandon(hurry <-chan struct{}) {
	var running sync.WaitGroup
	for _, order := range a.orders {
		program := a.adopted[order.GetId()]
		if program == nil {
			continue
		}
		spawn := order.GetSpawn()
		a.log.Warn("ending a program of an earlier agent", "world", spawn.GetProc().GetWorld(), "rank", spawn.GetProc().GetRank(),
			"reason", stoppedByAgent)
		program.Stop(cmp.Or(a.cfg.Grace, time.Duration(spawn.GetProcTimeoutNs())), stoppedByAgent)
		running.Go(func() {
			defer program.Close()
			_, _ = program.Wait(nil)
		})
	}
	ended := make(chan struct{})
	go func() {
		running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-hurry:
		for _, program := range a.adopted {
			program.Kill()
		}
		<-ended
	}
}
