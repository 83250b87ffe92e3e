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

// reconfiguration is a leader's exclusive right to change the members.
type reconfiguration struct {
	n     *Node
	r     *engine
	index uint64 // of the configuration that the next change replaces; 0: unknown
}

// reconfigure calls f when no other change is in progress and this node has proven that it leads.
func (n *Node) reconfigure(ctx context.Context, f func(*reconfiguration) error) error {
	select {
	case n.reconfiguring <- struct{}{}:
		defer func() { <-n.reconfiguring }()
	case <-ctx.Done():
		return fmt.Errorf("another change of the members is in progress: %w", context.Cause(ctx))
	}
	t := n.term.Load()
	if t == nil {
		return ErrNotLeader
	}
	if err := t.ReadBarrier(ctx); err != nil {
		return err
	}
	return f(&reconfiguration{n, n.raft.Load(), n.applier.configIndex.Load()})
}

func (c *reconfiguration) add(ctx context.Context, id string) error {
	return c.change(ctx, "add", id, func() raft.IndexFuture {
		return c.r.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), c.index, enqueueTimeout)
	})
}

func (c *reconfiguration) promote(ctx context.Context, id string) error {
	if !slices.Contains(c.n.members(), id) { // Raft would add it again
		return fmt.Errorf("promote server %s: it was removed", id)
	}
	if !c.n.probe(ctx, id) { // it would raise the majority, and not count for it
		return fmt.Errorf("promote server %s: it does not keep up; check it, and repeat this", id)
	}
	return c.change(ctx, "promote", id, func() raft.IndexFuture {
		return c.r.AddVoter(raft.ServerID(id), raft.ServerAddress(id), c.index, enqueueTimeout)
	})
}

func (c *reconfiguration) remove(ctx context.Context, id string) error {
	return c.change(ctx, "remove", id, func() raft.IndexFuture { return c.r.RemoveServer(raft.ServerID(id), c.index, enqueueTimeout) })
}

// change replaces the configuration, unless another leader has replaced it meanwhile.
func (c *reconfiguration) change(ctx context.Context, verb, id string, f func() raft.IndexFuture) error {
	var index uint64
	err := c.n.await(ctx, func() error {
		future := f()
		if err := future.Error(); err != nil {
			return err
		}
		index = future.Index()
		return nil
	})
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%s server %s: %w: %w; repeat this on the new leader, which continues", verb, id, ErrNotLeader, err)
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
	return n.reconfigure(ctx, func(c *reconfiguration) error {
		if next != "" {
			if err := c.promote(ctx, next); err != nil {
				return err
			}
		}
		if !slices.Contains(n.members(), id) {
			return nil
		}
		remaining, err := n.majorityWithout(ctx, id)
		if err != nil {
			return err
		}
		if id != n.storage.Identity().ServerID {
			return c.remove(ctx, id)
		}
		return cmp.Or(n.transferToAny(ctx, remaining), ErrNotLeader)
	})
}

// awaitSuccessor returns the server to promote before another is removed; empty for none. Without a
// name, that is any healthy non-voter that keeps the number of voters odd.
func (n *Node) awaitSuccessor(ctx context.Context, removed, name string) (id string, err error) {
	if name == storage.NodeName(removed) {
		return "", fmt.Errorf("node %s cannot replace itself: after the loss of its disk, run `muster cluster rejoin %s`", name, name)
	}
	if name == "" {
		voters := n.voters()
		for _, s := range n.servers() {
			if !s.Voter && !s.HealthySince.IsZero() && len(voters)%2 == 1 && slices.Contains(voters, removed) {
				return s.ID, nil
			}
		}
		return "", nil
	}
	for ; ctx.Err() == nil; n.sleep(catchUpInterval) {
		switch s, _ := n.server(name); {
		case n.term.Load() == nil:
			return "", ErrNotLeader
		case s.Voter && (name == n.cfg.Name || n.probe(ctx, s.ID)):
			return "", nil
		case !s.Voter && !s.HealthySince.IsZero() && time.Since(s.HealthySince) >= stableTime:
			return s.ID, nil
		}
	}
	return "", fmt.Errorf("node %s has not joined and caught up: %w; start it with --join, and repeat this", name, context.Cause(ctx))
}

// majorityWithout returns the names of the other voters that work now, if they are a majority of
// those that remain.
func (n *Node) majorityWithout(ctx context.Context, id string) (working []string, err error) {
	voters := slices.DeleteFunc(n.voters(), func(v string) bool { return v == id })
	if len(voters) == 0 {
		return nil, errors.New("it is the only voter: start another server with --join, and run `muster cluster replace`")
	}
	works := make([]bool, len(voters))
	var probes sync.WaitGroup
	for i, v := range voters {
		probes.Go(func() { works[i] = v == n.storage.Identity().ServerID || n.probe(ctx, v) })
	}
	probes.Wait()
	var failed []string
	for i, v := range voters {
		if works[i] {
			working = append(working, storage.NodeName(v))
		} else {
			failed = append(failed, storage.NodeName(v))
		}
	}
	if len(working) <= len(failed) {
		return nil, fmt.Errorf("the cluster would lose its majority, since only %d of the %d other voters are healthy: first start, replace or remove %s",
			len(working), len(voters), strings.Join(failed, " and "))
	}
	return working, nil
}

// probe reports whether another server answers, serves, and has caught up.
func (n *Node) probe(ctx context.Context, id string) bool {
	_, err := n.network.Probe(ctx, storage.NodeName(id))
	lag, serves := n.network.Lag(id)
	return err == nil && serves && lag <= MaxLag
}
