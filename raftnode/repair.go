package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

// A node that is damaged at its start makes two requests to the leader (see storage.OpenForRepair).
// It repeats each until it has succeeded, so either side may crash at any moment.
//
//  1. Under its old id, it asks for permission. Its files may be the last copy of a write, so they
//     stay in place until a sound majority has a leader without it.
//  2. Under its new id, it asks for a Rejoin.

const (
	// repairInterval separates two requests.
	repairInterval = 500 * time.Millisecond
	// repairLease is how long a leader keeps the turn for a node that has stopped asking.
	repairLease = 30 * time.Second
)

// Reopen yields one value if the node's storage is a stand-in. After nil, close the node and open
// its data directory again. An error means that the repair needs an operator.
func (n *Node) Reopen() <-chan error { return n.reopen }

// awaitRepair is all that a node does on a stand-in.
func (n *Node) awaitRepair() {
	damage, _ := n.storage.Damaged()
	if err := n.checkRepairable(); err != nil {
		n.reopen <- fmt.Errorf("no automatic repair: %v: %w", err, damage)
		return
	}
	n.logger.Error("a file is damaged: this node asks the leader for a repair", "damage", damage.Finding())
	for ; n.ctx.Err() == nil; n.sleep(repairInterval) {
		err := n.requestRepair("")
		if err == nil {
			err = n.storage.BeginRepair()
		}
		if err == nil {
			n.logger.Warn("setting the damaged files aside, to rejoin the cluster as a new server")
			n.reopen <- nil
			return
		}
		n.setState(RoleWaiting, fmt.Sprintf("its files are damaged (%s), and its repair waits: %v (runbook: damaged-files.md)", damage.Finding(), err))
	}
}

func (n *Node) checkRepairable() error {
	switch former := n.storage.Addresses()[n.cfg.Name]; {
	case len(n.Known()) == 1 && len(n.cfg.Join) == 0:
		return errors.New("there is no other server")
	case former != "" && former != n.cfg.Advertise:
		return fmt.Errorf("this may be a copy of the server at %s", former)
	}
	return nil
}

// requestRepair finds the leader, and calls peers.Network.RequestRepair.
func (n *Node) requestRepair(replaces string) error {
	for _, address := range n.cfg.Join {
		_, _ = n.network.Discover(n.ctx, address)
	}
	var others []string
	for _, p := range n.Known() {
		if p.Name != n.cfg.Name {
			others = append(others, p.Name)
		}
	}
	for name, w := range ask(n.ctx, others, n.network.Probe) {
		if w.GetLeader() == name {
			return n.network.RequestRepair(n.ctx, name, replaces)
		}
	}
	return errors.New("the other servers have no leader; start them all, or if most are damaged or gone, " +
		"stop them and run `muster server recover` on an intact one")
}

// finishRepair returns when this server has replaced a damaged one, or the node stops.
func (n *Node) finishRepair() {
	id := n.storage.Identity()
	if id.Repair.Replaces == "" {
		return
	}
	for ; n.ctx.Err() == nil; n.sleep(repairInterval) {
		isMember := slices.ContainsFunc(n.applier.members(), func(s raft.Server) bool { return string(s.ID) == id.ServerID })
		if !isMember {
			n.files.setObstacle(n.requestRepair(id.Repair.Replaces))
		} else if n.storage.EndRepair() == nil {
			n.logger.Info("repaired: this node is a member again", "server", id.ServerID, "replaces", id.Repair.Replaces)
			return
		}
	}
}

// repairTurn lets a leader repair one node at a time.
type repairTurn struct {
	mu          sync.Mutex
	node        string
	until       time.Time
	isRejoining bool
	failure     error // of the last Rejoin
}

// take gives a node the turn, or extends it. Called with mu held.
func (t *repairTurn) take(node string) error {
	if t.node != node && (t.isRejoining || time.Now().Before(t.until)) {
		return errOtherRepair(t.node)
	}
	if t.node != node {
		t.failure = nil
	}
	t.node, t.until = node, time.Now().Add(repairLease)
	return nil
}

func errOtherRepair(node string) error { return fmt.Errorf("node %s is being repaired first", node) }

// answerRepair implements peers.Config.Repair.
func (n *Node) answerRepair(ctx context.Context, server, replaces string) error {
	if replaces != "" {
		return n.beginRejoin(server, replaces)
	}
	all := n.askMembers(ctx)
	return n.reconfigure(ctx, func(c *reconfiguration) error {
		if err := c.checkRepair(server, all); err != nil {
			return err
		}
		n.repairs.mu.Lock()
		defer n.repairs.mu.Unlock()
		return n.repairs.take(storage.NodeName(server))
	})
}

// checkRepair returns why a server must keep its damaged files for now.
func (c *reconfiguration) checkRepair(server string, all answers) error {
	n := c.n
	sound := len(n.soundVoters(all))
	if damage, _ := n.storage.Damaged(); damage == nil {
		sound++
	}
	switch {
	case !slices.Contains(n.members(), server):
		return errors.New(peers.Removed(server))
	case all[server].GetFiles() != musterv1.PeerWelcome_FILES_DAMAGED:
		return errors.New("the leader does not reach the damaged server at its address")
	case !slices.Equal(c.r.GetConfiguration().Configuration().Servers, n.applier.members()):
		return errors.New("a change of the members is in progress")
	case sound <= len(n.voters())/2:
		return fmt.Errorf("only %d of %d voters are up to date with sound files; start the others", sound, len(n.voters()))
	}
	for _, w := range all { // An earlier leader may have given the turn.
		if w.GetFiles() == musterv1.PeerWelcome_FILES_SET_ASIDE {
			return errOtherRepair(w.GetName())
		}
	}
	return nil
}

// beginRejoin starts a Rejoin unless one is running, and returns the error of the one before.
func (n *Node) beginRejoin(server, replaces string) error {
	name, term := storage.NodeName(server), n.term.Load()
	if term == nil {
		return ErrNotLeader
	}
	if s, isMember := n.server(name); isMember && s.ID != replaces && s.ID != server {
		return fmt.Errorf("server %s has replaced the damaged one meanwhile; stop this one, or run `muster cluster rejoin %s`", s.ID, name)
	}
	turn := &n.repairs
	turn.mu.Lock()
	defer turn.mu.Unlock()
	if err := turn.take(name); err != nil || turn.isRejoining {
		return err
	}
	turn.isRejoining = n.spawn(func() {
		ctx, cancel := context.WithTimeout(term.ctx, repairLease) // A node that needs longer asks again.
		defer cancel()
		_, _, err := n.Rejoin(ctx, name)
		turn.mu.Lock()
		defer turn.mu.Unlock()
		turn.isRejoining, turn.failure = false, err
		if err == nil {
			turn.until = time.Time{}
		}
	})
	return turn.failure
}
