package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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
//     stay in place until a sound majority has a leader without it. Meanwhile it keeps checking
//     them, and starts from them if the error has passed. After the permission it no longer
//     checks them.
//  2. Under its new id, it asks for a Rejoin. The leader agrees only while either id is a member,
//     since an operator may have removed the node in between. A Rejoin that was interrupted between
//     its removal and its addition looks the same, so that node needs an operator, too.

const (
	// repairInterval separates two requests.
	repairInterval = 500 * time.Millisecond
	// recheckInterval is the least pause between two checks of damaged files. After a check that
	// has taken long, the pause is recheckPause times its duration.
	recheckInterval = 2 * time.Second
	recheckPause    = 3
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
	isGranted, nextCheck := false, time.Now().Add(recheckInterval)
	for ; n.ctx.Err() == nil; n.sleep(repairInterval) {
		if began := time.Now(); !isGranted && began.After(nextCheck) {
			if n.reopenIfIntact() {
				return
			}
			nextCheck = time.Now().Add(max(recheckInterval, recheckPause*time.Since(began)))
		}
		err := n.requestRepair("")
		if err == nil {
			isGranted = true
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

// reopenIfIntact checks the files again, and reports whether that has ended the wait for a repair.
func (n *Node) reopenIfIntact() bool {
	starts, err := n.storage.Recheck()
	if !starts && err == nil {
		return false
	}
	if err == nil {
		n.logger.Warn("the files can be read again: starting from them without a repair; check the disk")
	}
	n.reopen <- err
	return true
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
	all := ask(n.ctx, n.otherNodes(), n.network.Probe)
	for name, w := range all {
		if w.GetLeader() == name {
			return n.network.RequestRepair(n.ctx, name, replaces)
		}
	}
	others := n.otherNodes()
	if members := n.storage.Addresses(); len(members) > 0 { // The peers may include removed nodes.
		others = slices.DeleteFunc(others, func(node string) bool { return members[node] == "" })
	}
	return errNoLeader(others, all)
}

// errNoLeader says what keeps some nodes from electing a leader.
func errNoLeader(nodes []string, all answers) error {
	parts := []string{"the other servers have no leader"}
	var silent []string
	for _, node := range nodes {
		switch w := all[node]; {
		case w == nil:
			silent = append(silent, node)
		case w.Files == musterv1.PeerWelcome_FILES_IN_DOUBT:
			parts = append(parts, node+" is in doubt, so see its alarm")
		case w.Files == musterv1.PeerWelcome_FILES_DAMAGED:
			parts = append(parts, node+" is damaged, too")
		}
	}
	if len(silent) > 0 {
		parts = append(parts, "start "+listNames(silent))
	}
	return fmt.Errorf("%s; if most are damaged or gone, stop them and run `muster server recover` on an intact one", strings.Join(parts, "; "))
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
	// successors has the server that a repair has added in place of another, for each node.
	successors map[string]succession
}

type succession struct{ former, server string }

// current returns the server that a repair by this leader has put in place of one, or else that
// one.
func (t *repairTurn) current(id string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.successors[storage.NodeName(id)]; s.former == id {
		return s.server
	}
	return id
}

func (t *repairTurn) noteSuccession(s succession) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.successors == nil {
		t.successors = map[string]succession{}
	}
	t.successors[storage.NodeName(s.former)] = s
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

// checkSuccession returns an error unless the damaged server or its successor is still a member.
func (n *Node) checkSuccession(s succession) error {
	name := storage.NodeName(s.server)
	switch member, isMember := n.server(name); {
	case !isMember:
		return fmt.Errorf("node %s is no longer a member, so it stays out; if it was removed on purpose, stop it, "+
			"and otherwise run `muster cluster rejoin %s`", name, name)
	case member.ID != s.former && member.ID != s.server:
		return fmt.Errorf("server %s has replaced the damaged one meanwhile; stop this one, or run `muster cluster rejoin %s`", member.ID, name)
	}
	return nil
}

// beginRejoin starts a Rejoin unless one is running, and returns the error of the one before.
func (n *Node) beginRejoin(server, replaces string) error {
	name, term := storage.NodeName(server), n.term.Load()
	if term == nil {
		return ErrNotLeader
	}
	repair, turn := succession{former: replaces, server: server}, &n.repairs
	turn.mu.Lock()
	defer turn.mu.Unlock()
	isUnderWay := turn.isRejoining && turn.node == name // The node is no member for a moment then.
	if err := n.checkSuccession(repair); err != nil && !isUnderWay {
		return err
	}
	if err := turn.take(name); err != nil || turn.isRejoining {
		return err
	}
	turn.isRejoining = n.spawn(func() {
		ctx, cancel := context.WithTimeout(term.ctx, repairLease) // A node that needs longer asks again.
		defer cancel()
		_, _, err := n.rejoin(ctx, &rejoin{name: name, repair: &repair})
		turn.mu.Lock()
		defer turn.mu.Unlock()
		turn.isRejoining, turn.failure = false, err
		if err == nil {
			turn.until = time.Time{}
		}
	})
	return turn.failure
}
