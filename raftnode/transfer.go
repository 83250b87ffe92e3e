package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/storage"
)

// TransferLeadership transfers leadership to the voter with that name, or for "" to the one with
// the longest log. It rejects new proposals and waits for the entries in flight first. After an
// error this node still leads, except for ErrNotLeader.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	r := n.raft.Load()
	if r == nil || r.State() != raft.Leader {
		return ErrNotLeader
	}
	transfer := func() error { return r.LeadershipTransfer().Error() }
	if to != "" {
		voters := n.voters()
		i := slices.IndexFunc(voters, func(id string) bool { return storage.NodeName(id) == to })
		if i < 0 {
			return fmt.Errorf("transfer leadership: node %q has no vote", to)
		}
		id := voters[i]
		transfer = func() error { return r.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(id)).Error() }
	}
	t := n.term.Load()
	if t == nil { // its TermStart is in flight, and nothing else
		return n.await(ctx, transfer)
	}
	idle, err := t.pause()
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	err = wait(ctx, idle)
	if err == nil {
		err = n.await(ctx, transfer)
	}
	if err == nil {
		err = wait(ctx, t.ctx.Done())
	}
	if err != nil {
		t.resume()
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

// HandOver transfers leadership to the voter with the longest log. If that fails, for example
// because it is dead, it tries each voter once. Raft refuses those attempts while its call to a
// silent voter is open. HandOver then fails, since an election is quicker than waiting. Errors are
// those of TransferLeadership.
func (n *Node) HandOver(ctx context.Context) error {
	const pause = 10 * time.Millisecond // Raft reports a failure just before it accepts another transfer
	err := n.TransferLeadership(ctx, "")
	for _, s := range n.servers() {
		if s.Voter && s.Name != n.cfg.Name && err != nil && !errors.Is(err, ErrNotLeader) && ctx.Err() == nil {
			n.sleep(pause)
			err = n.TransferLeadership(ctx, s.Name)
		}
	}
	return err
}

// transferToAny tries voters in turn. Raft gives each one election timeout, which a slow disk can
// exceed.
func (n *Node) transferToAny(ctx context.Context, voters []string) (err error) {
	const attempts = 10
	for i := range attempts {
		err = n.TransferLeadership(ctx, voters[i%len(voters)])
		if err == nil || errors.Is(err, ErrNotLeader) || ctx.Err() != nil {
			break
		}
		n.sleep(n.cfg.Timeout) // the voter may still win, and writes continue meanwhile
	}
	return err
}
