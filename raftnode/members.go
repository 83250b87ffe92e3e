package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

// catchUpInterval separates two checks of how far a new server has caught up.
const catchUpInterval = 100 * time.Millisecond

var errOutdatedPlan = errors.New("the members have changed meanwhile")

// reconfiguration is a leader's exclusive right to change the members.
type reconfiguration struct {
	n     *Node
	r     *engine
	index uint64 // of the configuration that the next change replaces; 0: unknown
}

// reconfigure calls f when no other change is in progress and this node has proven that it leads.
// It calls f again if the members change under it, as through a change whose caller has given up.
func (n *Node) reconfigure(ctx context.Context, f func(*reconfiguration) error) error {
	select {
	case n.reconfiguring <- struct{}{}:
		defer func() { <-n.reconfiguring }()
	case <-ctx.Done():
		return fmt.Errorf("another change of the members is in progress: %w", context.Cause(ctx))
	}
	for {
		t := n.term.Load()
		if t == nil {
			return ErrNotLeader
		}
		if err := t.ReadBarrier(ctx); err != nil {
			return err
		}
		if err := f(&reconfiguration{n, n.raft.Load(), n.applier.configIndex.Load()}); !errors.Is(err, errOutdatedPlan) {
			return err
		}
		n.sleep(catchUpInterval)
	}
}

func (c *reconfiguration) add(ctx context.Context, id string) error {
	return c.change(ctx, "add", id, func() raft.IndexFuture {
		return c.r.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), c.index, enqueueTimeout)
	})
}

// carryOut takes the steps of a plan without a pause, up to the first error. A leader that is to be
// removed transfers its leadership instead, and returns ErrNotLeader.
func (c *reconfiguration) carryOut(ctx context.Context, steps []step) error {
	for _, s := range steps {
		if err := c.take(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (c *reconfiguration) take(ctx context.Context, s step) error {
	id := raft.ServerID(s.id)
	switch {
	case s.verb == remove && s.id == c.n.storage.Identity().ServerID:
		return cmp.Or(c.n.HandOver(ctx), ErrNotLeader)
	case s.verb == remove:
		return c.remove(ctx, s.id)
	case s.verb == demote:
		return c.change(ctx, "demote", s.id, func() raft.IndexFuture { return c.r.DemoteVoter(id, c.index, enqueueTimeout) })
	case s.verb == promote && !c.n.probe(ctx, s.id): // it may have failed since the survey
		return errLags(s.id)
	}
	return c.change(ctx, "promote", s.id, func() raft.IndexFuture {
		return c.r.AddVoter(id, raft.ServerAddress(id), c.index, enqueueTimeout)
	})
}

// rearrange plans a change by how the servers answer now, and carries it out.
func (n *Node) rearrange(ctx context.Context, plan func(roster) ([]step, error)) error {
	return n.reconfigure(ctx, func(c *reconfiguration) error {
		r, err := c.survey(ctx)
		if err != nil {
			return fmt.Errorf("check the servers: %w", err)
		}
		steps, err := plan(r)
		if err != nil {
			return err
		}
		done, err := n.guard(ctx, r, steps)
		if err != nil {
			return err
		}
		defer done()
		return c.carryOut(ctx, steps)
	})
}

// guard calls Config.GuardRemoval if the steps remove a server.
func (n *Node) guard(ctx context.Context, r roster, steps []step) (done func(), err error) {
	if n.cfg.GuardRemoval == nil || !slices.ContainsFunc(steps, func(s step) bool { return s.verb == remove }) {
		return func() {}, nil
	}
	return n.cfg.GuardRemoval(ctx, r.after(steps...).voters().names(), r.where(func(s seat) bool { return s.live }).names())
}

func (c *reconfiguration) remove(ctx context.Context, id string) error {
	return c.change(ctx, "remove", id, func() raft.IndexFuture { return c.r.RemoveServer(raft.ServerID(id), c.index, enqueueTimeout) })
}

// change replaces the configuration, unless another leader has replaced it meanwhile.
func (c *reconfiguration) change(ctx context.Context, verb, id string, f func() raft.IndexFuture) error {
	var index uint64
	err := c.n.await(ctx, func() error {
		if len(c.n.transferring) > 0 { // the successor would lack this entry
			return raft.ErrLeadershipTransferInProgress
		}
		future := f()
		if err := c.r.result(future); err != nil {
			return err
		}
		index = future.Index()
		return nil
	})
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%s server %s: %w: %w; repeat this on the new leader, which continues", verb, id, ErrNotLeader, err)
	case err != nil && strings.HasPrefix(err.Error(), "configuration changed since"): // Raft has no value for it
		return errOutdatedPlan
	case err != nil:
		return fmt.Errorf("%s server %s: %w", verb, id, err)
	}
	c.index = index
	return nil
}

// tryJoin asks once to be added to the cluster at Config.Join. Status reports what prevents that.
func (n *Node) tryJoin() error {
	var problems []string
	for _, address := range n.cfg.Join {
		var cluster string
		leader, err := n.network.Discover(n.ctx, address)
		if err == nil && leader == "" {
			err = errors.New("it knows no leader")
		}
		if err == nil {
			cluster, err = n.network.Join(n.ctx, leader)
		}
		if err == nil {
			n.logger.Info("joined a cluster, without a vote so far", "cluster", cluster)
			return n.storage.Adopt(cluster)
		}
		problems = append(problems, fmt.Sprintf("%s: %v", address, err))
	}
	n.setState(RoleWaiting, "cannot join through "+strings.Join(problems, "; "))
	return nil
}

// discover learns addresses from Config.Join until a leader is known. All nodes that this one knew
// may have been replaced while it was away.
func (n *Node) discover() {
	for n.ctx.Err() == nil && n.leaderName() == "" {
		for _, address := range n.cfg.Join {
			_, _ = n.network.Discover(n.ctx, address)
		}
		n.sleep(maxFindPause)
	}
}

func (n *Node) leaderName() string {
	leader, _ := n.Leader()
	return leader.Name
}

// admit implements peers.Config.Admit.
func (n *Node) admit(ctx context.Context, id string, accepted func()) error {
	accepted = sync.OnceFunc(accepted)
	return n.reconfigure(ctx, func(c *reconfiguration) error {
		name := storage.NodeName(id)
		switch s, taken := n.server(name); {
		case taken && s.ID != id:
			return fmt.Errorf("the cluster has a node %s already: choose another --node, or if that node has lost its disk, run `muster cluster rejoin %s`", name, name)
		case !taken && len(n.servers()) >= peers.MaxServers:
			return fmt.Errorf("the cluster has %d servers, which is the limit: run `muster cluster remove` first", peers.MaxServers)
		}
		accepted()
		return c.add(ctx, id)
	})
}

// server returns the member with that node name.
func (n *Node) server(name string) (Server, bool) {
	for _, s := range n.servers() {
		if s.Name == name {
			return s, true
		}
	}
	return Server{}, false
}

// Remove removes the server with that id from the cluster, unless that would cost the majority. If
// successor names a node, Remove first waits until it is stable, and promotes it. It can be
// repeated, also after a success.
//
// Nodes that do not lead return ErrNotLeader. So does a leader that is to be removed, after it has
// transferred its leadership.
func (n *Node) Remove(ctx context.Context, id, successor string) error {
	next, err := n.awaitSuccessor(ctx, id, successor)
	if err != nil {
		return err
	}
	return n.rearrange(ctx, func(r roster) ([]step, error) {
		if r.seat(id).id == "" { // A repair may have replaced it since the caller looked.
			return r.planRemoval(n.repairs.current(id), next)
		}
		return r.planRemoval(id, next)
	})
}

// awaitSuccessor returns the id of the server with that name, when it votes or is stable; empty
// without a name.
func (n *Node) awaitSuccessor(ctx context.Context, removed, name string) (id string, err error) {
	if name == storage.NodeName(removed) {
		return "", fmt.Errorf("node %s cannot replace itself: after the loss of its disk, run `muster cluster rejoin %s`", name, name)
	}
	if name == "" {
		return "", nil
	}
	for ; ctx.Err() == nil; n.sleep(catchUpInterval) {
		switch s, _ := n.server(name); {
		case n.term.Load() == nil:
			return "", ErrNotLeader
		case s.Voter && (name == n.cfg.Name || n.probe(ctx, s.ID)):
			return s.ID, nil
		case !s.Voter && !s.HealthySince.IsZero() && time.Since(s.HealthySince) >= stableTime:
			return s.ID, nil
		}
	}
	return "", fmt.Errorf("node %s has not joined and caught up: %w; start it with --join, and repeat this", name, context.Cause(ctx))
}
