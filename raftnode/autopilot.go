package raftnode

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
)

const (
	// MaxLag is the number of entries by which a healthy server may trail the leader.
	MaxLag = 1000
	// stableTime is how long the health of a server must not change before its vote does.
	stableTime = 10 * time.Second
	// pilotInterval separates two checks of the servers' health.
	pilotInterval = time.Second
	// silentTimeouts is the number of election timeouts after which a silent server is unhealthy.
	silentTimeouts = 5
	// minServers is the size below which dead servers are not removed.
	minServers = 3
)

// pilot connects hashicorp/raft-autopilot with one leadership term. The library tracks the health
// of servers, and promotes, demotes and removes them.
type pilot struct {
	*engine
	autopilot.StablePromoter
	n    *Node
	term *Term
}

// runAutopilot returns when the term has ended.
func (n *Node) runAutopilot(t *Term, r *engine) {
	select {
	case <-time.After(n.cfg.Timeout): // until all followers have answered the new leader
	case <-t.ctx.Done():
		return
	}
	p := &pilot{engine: r, n: n, term: t}
	a := autopilot.New(p, p, autopilot.WithPromoter(p), autopilot.WithLogger(termLogger{n.logger, t}),
		autopilot.WithUpdateInterval(max(pilotInterval, 2*n.cfg.Timeout)), autopilot.WithReconcileInterval(pilotInterval))
	a.Start(t.ctx)
	<-t.ctx.Done()
	<-a.Stop()
}

func (p *pilot) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		CleanupDeadServers: p.n.cfg.CleanupDeadAfter > 0, MinQuorum: minServers, ServerStabilizationTime: stableTime,
		LastContactThreshold: silentTimeouts * p.n.cfg.Timeout, MaxTrailingLogs: MaxLag,
	}
}

func (p *pilot) NotifyState(s *autopilot.State) { p.term.health.Store(s) }

// healthOf returns the health of a server; zero unless this node leads and has checked it.
func (n *Node) healthOf(id raft.ServerID) autopilot.ServerHealth {
	if t := n.term.Load(); t != nil {
		if state := t.health.Load(); state != nil && state.Servers[id] != nil {
			return state.Servers[id].Health
		}
	}
	return autopilot.ServerHealth{}
}

// hasFailed reports whether a server has been unhealthy for some time.
func hasFailed(h autopilot.ServerHealth, d time.Duration) bool {
	return !h.Healthy && !h.StableSince.IsZero() && time.Since(h.StableSince) >= d
}

func (p *pilot) KnownServers() map[raft.ServerID]*autopilot.Server {
	known := map[raft.ServerID]*autopilot.Server{}
	for _, s := range p.n.servers() {
		id, status := raft.ServerID(s.ID), autopilot.NodeAlive
		contact, _ := p.transport.LastAck(s.ID)
		if limit := p.n.cfg.CleanupDeadAfter; limit > 0 && hasFailed(p.n.healthOf(id), limit) && time.Since(contact) >= limit {
			status = autopilot.NodeFailed
		}
		known[id] = &autopilot.Server{ID: id, Name: s.Name, NodeStatus: status, NodeType: autopilot.NodeVoter, IsLeader: s.Name == p.n.cfg.Name}
	}
	return known
}

// FetchServerStats calls only non-voters. Heartbeats and the comparison of digests already show
// how the voters are, and a handshake costs an idle cluster more than they do.
func (p *pilot) FetchServerStats(ctx context.Context, servers map[raft.ServerID]*autopilot.Server) map[raft.ServerID]*autopilot.ServerStats {
	voters := p.n.voters()
	var probes sync.WaitGroup
	for id := range servers {
		if !slices.Contains(voters, string(id)) {
			probes.Go(func() { p.n.probe(ctx, string(id)) })
		}
	}
	probes.Wait()
	all := map[raft.ServerID]*autopilot.ServerStats{}
	for id, s := range servers {
		stats := &autopilot.ServerStats{LastTerm: p.term.number, LastIndex: p.LastIndex()}
		if all[id] = stats; s.IsLeader {
			continue
		}
		stats.LastContact = -1
		if lag, serves := p.n.network.Lag(string(id)); serves {
			contact, _ := p.transport.LastAck(string(id))
			stats.LastContact, stats.LastIndex = time.Since(contact), stats.LastIndex-min(lag, stats.LastIndex)
		}
	}
	return all
}

// CalculatePromotionsAndDemotions keeps the number of voters odd: one more needs a larger majority
// and tolerates no more failures. A surplus server takes the vote of one that fails.
func (p *pilot) CalculatePromotionsAndDemotions(_ *autopilot.Config, state *autopilot.State) (changes autopilot.RaftChanges) {
	var ready []raft.ServerID
	for _, s := range p.n.servers() {
		known := state.Servers[raft.ServerID(s.ID)]
		if known == nil || known.HasVotingRights() != s.Voter {
			return changes // the state is older than the configuration
		}
		if !s.Voter && known.Health.IsStable(time.Now(), stableTime) {
			ready = append(ready, known.Server.ID)
		}
	}
	voters := len(state.Voters)
	if voters != len(p.n.voters()) {
		return changes
	}
	worst := state.Servers[state.Voters[voters-1]]
	switch even := voters%2 == 0; {
	case len(ready) > 1, len(ready) == 1 && (even || hasFailed(worst.Health, stableTime)):
		changes.Promotions = ready[:1]
	case even && voters > 2 && time.Since(worst.Health.StableSince) >= stableTime:
		changes.Demotions = []raft.ServerID{worst.Server.ID}
	}
	return changes
}

// AddVoter and DemoteVoter take turns with the changes of operators.
func (p *pilot) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	return finished{p.n.reconfigure(p.term.ctx, func(c *reconfiguration) error { return c.promote(p.term.ctx, string(id)) })}
}

func (p *pilot) DemoteVoter(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	ctx := p.term.ctx
	return finished{p.n.reconfigure(ctx, func(c *reconfiguration) error {
		if _, err := p.n.majorityWithout(ctx, string(id)); err != nil || len(p.n.voters())%2 == 1 {
			return err
		}
		return c.change(ctx, "demote", string(id), func() raft.IndexFuture { return c.r.DemoteVoter(id, c.index, enqueueTimeout) })
	})}
}

// RemoveServer is only called for a server that has just left KnownServers, and so the cluster.
func (p *pilot) RemoveServer(raft.ServerID, uint64, time.Duration) raft.IndexFuture {
	return finished{}
}

func (p *pilot) RemoveFailedServer(s *autopilot.Server) {
	p.n.logger.Warn("removing a dead server", "server", s.ID)
	if err := p.n.Remove(p.term.ctx, string(s.ID), ""); err != nil {
		p.n.logger.Warn("the dead server stays", "server", s.ID, "error", err)
	}
}

// termLogger drops the errors that the end of a term causes in the library.
type termLogger struct {
	hclog.Logger
	term *Term
}

func (l termLogger) Named(name string) hclog.Logger { return termLogger{l.Logger.Named(name), l.term} }

func (l termLogger) Error(message string, args ...any) {
	if l.term.ctx.Err() == nil {
		l.Logger.Error(message, args...)
	}
}

// finished is a future whose result is known.
type finished struct{ err error }

func (f finished) Error() error { return f.err }
func (finished) Index() uint64  { return 0 }
