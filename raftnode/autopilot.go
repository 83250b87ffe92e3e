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
// of servers, and finds those that are dead. The roster decides on their votes.
type pilot struct {
	*engine
	autopilot.StablePromoter
	n       *Node
	term    *Term
	checked chan struct{} // capacity one: the health of the servers was checked
}

// runAutopilot returns when the term has ended.
func (n *Node) runAutopilot(t *Term, r *engine) {
	select {
	case <-time.After(n.cfg.Timeout): // until all followers have answered the new leader
	case <-t.ctx.Done():
		return
	}
	p := &pilot{engine: r, n: n, term: t, checked: make(chan struct{}, 1)}
	a := autopilot.New(p, p, autopilot.WithPromoter(p), autopilot.WithLogger(termLogger{n.logger, t}),
		autopilot.WithUpdateInterval(max(pilotInterval, 2*n.cfg.Timeout)), autopilot.WithReconcileInterval(pilotInterval))
	a.Start(t.ctx)
	for {
		select {
		case <-p.checked:
			p.adjustVotes()
		case <-t.ctx.Done():
			<-a.Stop()
			return
		}
	}
}

// adjustVotes calls the servers only if their last known health suggests a change.
func (p *pilot) adjustVotes() {
	if len(p.n.roster().planVotes()) == 0 {
		return
	}
	err := p.n.rearrange(p.term.ctx, func(r roster) ([]step, error) { return r.planVotes(), nil })
	if err != nil && p.term.ctx.Err() == nil {
		p.n.logger.Warn("a change of the voters is incomplete, and is planned again", "error", err)
	}
}

func (p *pilot) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		CleanupDeadServers: p.n.cfg.CleanupDeadAfter > 0, MinQuorum: minServers, ServerStabilizationTime: stableTime,
		LastContactThreshold: silentTimeouts * p.n.cfg.Timeout, MaxTrailingLogs: MaxLag,
	}
}

func (p *pilot) NotifyState(s *autopilot.State) {
	p.term.health.Store(s)
	signal(p.checked)
}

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
		if lag, serves := p.n.network.Lag(string(id)); serves && !p.n.network.IsLate(string(id)) {
			contact, _ := p.transport.LastAck(string(id))
			stats.LastContact, stats.LastIndex = time.Since(contact), stats.LastIndex-min(lag, stats.LastIndex)
		}
	}
	return all
}

// CalculatePromotionsAndDemotions leaves the votes to adjustVotes. The library would order the
// steps by a state that may be seconds old.
func (p *pilot) CalculatePromotionsAndDemotions(*autopilot.Config, *autopilot.State) autopilot.RaftChanges {
	return autopilot.RaftChanges{}
}

// RemoveServer is only called for a server that has just left KnownServers, and so the cluster.
func (p *pilot) RemoveServer(raft.ServerID, uint64, time.Duration) raft.IndexFuture {
	return finished{}
}

func (p *pilot) RemoveFailedServer(s *autopilot.Server) {
	p.n.logger.Warn("removing a dead server", "server", s.ID)
	err := p.n.rearrange(p.term.ctx, func(r roster) ([]step, error) { return r.planCleanup(string(s.ID)) })
	if err != nil {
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
