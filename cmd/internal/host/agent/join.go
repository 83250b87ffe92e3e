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
	// joinTimeout bounds one attempt.
	joinTimeout = 10 * time.Second
	// nameTimeout is how long an agent waits for the name of a host that another agent still holds.
	// The cluster frees it two seconds after the session of that agent has ended.
	nameTimeout = 5 * time.Second
)

// join makes the agent a host, with the ranks of the agent before it. It returns no member and no
// error if ctx ends first.
//
// A start that fails is usually a mistake in a flag or a credential. So after a failed or refused
// join, the adopted programs keep running for the next agent. They are ended only if the agent is
// stopped while its usual servers do not answer, as they would be after a join.
func (a *Agent) join(ctx context.Context, hurry <-chan struct{}) (*client.Member, error) {
	last := a.cfg.State.LastJoin()
	m, refused, err := a.retryJoin(ctx, last)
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

// hasKeepers reports whether a keeper of the earlier agent still runs. No keeper runs for a copy of
// a state directory.
func (a *Agent) hasKeepers() bool {
	for _, program := range a.adopted {
		if program.Kept() {
			return true
		}
	}
	return false
}

// retryJoin sends joins until one succeeds or fails for good. It has no deadline while no server
// answers. refused reports whether servers have refused any attempt.
func (a *Agent) retryJoin(ctx context.Context, last statedir.LastJoin) (m *client.Member, refused bool, err error) {
	cfg := a.memberConfig(last)
	began := time.Now()
	lastLogged := ""
	nameSuffix := 2
	a.contact.waitFor("a leader")
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		a.refreshAddress()
		cfg.Address = "tcp:" + a.cfg.Advertise
		joinCtx, cancel := context.WithTimeout(ctx, joinTimeout)
		m, err = a.cfg.Client.Join(joinCtx, cfg)
		cancel()
		nameInUse := client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_ALREADY_EXISTS
		switch {
		case err == nil:
			a.noteJoin(m, cfg.Machine)
			if err := a.leaveIfSurplus(ctx, m); err != nil {
				return nil, false, err
			}
			return m, false, nil
		case cfg.Rename && cannotRename(err):
			a.giveUpRename(&cfg, last.Name, err)
			continue
		case a.cfg.AnyName && (nameInUse || isTaken(err)):
			cfg.Machine = fmt.Sprintf("%s-%d", a.cfg.Name, nameSuffix)
			nameSuffix++
			continue
		}
		refused = refused || isRefusal(err)
		restorable := client.Unrecognized(err) && len(a.adopted) > 0 // a restore may bring its identity back
		awaitsName := nameInUse && time.Since(began) <= nameTimeout
		retries := restorable || mayRetry(err) || awaitsName
		if ctx.Err() != nil || !retries {
			return nil, refused, err
		}
		if client.Unrecognized(err) {
			a.contact.update(true, err) // logs the refusal, with ever longer pauses
		} else if lastLogged != err.Error() {
			lastLogged = err.Error()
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

// memberConfig describes this host for a join, except for its address.
func (a *Agent) memberConfig(last statedir.LastJoin) client.MemberConfig {
	return client.MemberConfig{
		Key:        a.cfg.State.Key(),
		Machine:    a.cfg.Name,
		Labels:     a.cfg.Labels,
		TakeOver:   a.cfg.TakeOver,
		Keepers:    func() int { return len(a.all()) + a.machine.Keepers().Ready() },
		Host:       cautious{a}, // delays ranks until leftover programs have ended
		Offer:      a.offer(),
		FormerGPUs: last.GPUs,
		Resumed:    append([]*musterv1.Order{}, a.orders...),
		OnRejoin:   a.noteRejoin,
		Check:      a.checkRank,
		NeedsCheck: a.needsCheck,
		Fetch:      a.fetch,
		Usage:      a.currentUsage,
		// An agent may rename its host, unless it runs on a copy of the state directory.
		Rename: a.cfg.State.IsOriginal(last) || a.hasKeepers(),
	}
}

// noteJoin stores and logs that the cluster has accepted this host under a name.
func (a *Agent) noteJoin(m *client.Member, name string) {
	a.cfg.State.NoteJoin(statedir.LastJoin{
		Name: name, Servers: a.cfg.Client.Servers(), GPUs: len(a.cfg.Offer.GetDevices()), AskedDevices: a.cfg.AskedDevices,
	})
	a.contact.waitFor("")
	a.log.Info("joined", "host", name, "incarnation", m.Incarnation())
}

// leaveIfSurplus leaves the cluster and returns an error if the host is surplus, or if the query
// for that fails.
func (a *Agent) leaveIfSurplus(ctx context.Context, m *client.Member) error {
	surplus, err := a.isSurplus(ctx, m)
	if err == nil && !surplus {
		return nil
	}
	leaveCtx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	return errors.Join(cmp.Or(err, ErrSurplus), m.Leave(leaveCtx))
}

// giveUpRename changes cfg after the cluster has refused a rename. The host returns to its earlier
// name if it has stored orders, or if Config.FollowName is set.
func (a *Agent) giveUpRename(cfg *client.MemberConfig, earlier string, refusal error) {
	cfg.Rename = false
	hasNewName := earlier != "" && earlier != cfg.Machine
	needsEarlierName := len(a.orders) > 0 || a.cfg.FollowName
	if hasNewName && needsEarlierName {
		a.log.Warn("this host keeps its earlier name, since the cluster refuses the new one",
			"name", earlier, "wanted", cfg.Machine, "reason", refusal)
		cfg.Machine, a.cfg.Name = earlier, earlier
	}
}

// isTaken reports whether a join failed because the name belongs to another identity.
func isTaken(err error) bool {
	return client.Denied(err) && client.RefusalOf(err).GetField() == "machine"
}

// cannotRename reports whether a join may have failed only because the credential is bound to the
// host's earlier name.
func cannotRename(err error) bool {
	return client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED && !isTaken(err)
}

// isRefusal reports whether servers have refused a join for another reason than an election.
func isRefusal(err error) bool {
	transient := []musterv1.Reason{
		musterv1.Reason_REASON_UNSPECIFIED, musterv1.Reason_REASON_NO_LEADER, musterv1.Reason_REASON_NOT_LEADER,
		musterv1.Reason_REASON_NOT_SERVING, musterv1.Reason_REASON_DROPPED, musterv1.Reason_REASON_STALE,
	}
	if client.Unrecognized(err) {
		return true
	}
	return !client.OutcomeUnknown(err) && !slices.Contains(transient, client.RefusalOf(err).GetReason())
}

func (a *Agent) noteRejoin(p *musterv1.ProcRef) {
	a.mu.Lock()
	a.hasRejoined = true
	a.mu.Unlock()
	a.log.Info("joined again", "incarnation", p.GetIncarnation())
}

// isSurplus reports whether the world for which this host is reserved already has Config.Hosts
// other hosts. A lost one does not count, since this host may replace it.
func (a *Agent) isSurplus(ctx context.Context, m *client.Member) (bool, error) {
	if !a.cfg.mayBeSurplus() {
		return false, nil
	}
	answer, err := a.cfg.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{World: a.cfg.Offer.GetWorlds()[0].GetWorld()})
	others := 0
	for _, h := range answer.GetHosts() {
		isOther := h.GetProc().GetRank() != m.Proc().GetRank()
		if isOther && len(h.GetPlaces()) > 0 && h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
			others++
		}
	}
	return others >= a.cfg.Hosts, err
}

// awaitSurplus closes surplus if the world gets all its hosts without this one. The cluster places
// a world after the joins, so the check at the join misses hosts that arrive together.
func (a *Agent) awaitSurplus(ctx context.Context, m *client.Member, surplus chan<- struct{}) {
	for pause := firstPause; a.cfg.mayBeSurplus(); pause = min(2*pause, time.Minute) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if a.ordered.Load() {
			return
		}
		if isSurplus, _ := a.isSurplus(ctx, m); isSurplus { // after an error, the next query may succeed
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
	case musterv1.Reason_REASON_UNSUPPORTED: // the servers may be upgraded, and an exit would end the programs after --keep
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
