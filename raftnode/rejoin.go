package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Rejoin lets a node with an empty data directory rejoin the cluster. It removes the node's old
// server, adds the new one without a vote, and gives it a vote when it has caught up. If it was
// interrupted, call it again. It returns the ids of the removed server, if any, and of the added
// one. Only the leader can do this; other nodes return ErrNotLeader.
func (n *Node) Rejoin(ctx context.Context, name string) (removed, added string, err error) {
	return n.rejoin(ctx, &rejoin{name: name})
}

func (n *Node) rejoin(ctx context.Context, j *rejoin) (removed, added string, err error) {
	err = n.reconfigure(ctx, func(c *reconfiguration) error {
		j.reconfiguration, j.target = c, n.applier.index.value.Load()
		return j.admit(ctx)
	})
	if err == nil {
		err = j.catchUp(ctx, j.added) // other changes go on meanwhile
	}
	if err == nil {
		err = n.rearrange(ctx, func(r roster) ([]step, error) { return r.planPromotion(j.added, "") })
	}
	if err != nil {
		return j.removed, j.added, fmt.Errorf("rejoin %s: %w", j.name, err)
	}
	return j.removed, j.added, nil
}

// rejoin is one call of Rejoin.
type rejoin struct {
	*reconfiguration
	name           string
	target         uint64 // the index that the new server must reach
	removed, added string
	repair         *succession // nil if an operator has asked
}

func (j *rejoin) admit(ctx context.Context) error {
	w, err := j.identify(ctx)
	if err != nil {
		return err
	}
	id := w.GetServerId()
	if err := j.confirmRepair(id); err != nil {
		return err
	}
	j.added = id
	isMember, err := j.removeOld(ctx, id)
	if err != nil {
		return err
	}
	if !isMember {
		if err := j.add(ctx, id); err != nil {
			return err
		}
	}
	if err := j.n.network.Adopt(ctx, id, j.n.storage.Identity().ClusterID); err != nil {
		return fmt.Errorf("send it the cluster id: %w", err)
	}
	return nil
}

// confirmRepair repeats the check of a repair, now that no operator can change the members.
func (j *rejoin) confirmRepair(id string) error {
	switch {
	case j.repair == nil:
		return nil
	case id != j.repair.server:
		return fmt.Errorf("server %s answers in place of %s, which has asked for the repair", id, j.repair.server)
	}
	err := j.n.checkSuccession(*j.repair)
	if err == nil {
		j.n.repairs.noteSuccession(*j.repair)
	}
	return err
}

// identify asks the node which server it is. It returns an error if that server cannot rejoin.
func (j *rejoin) identify(ctx context.Context) (*musterv1.PeerWelcome, error) {
	if j.name == j.n.cfg.Name {
		return nil, errors.New("this node leads, so it is in the cluster: there is nothing to do")
	}
	if j.n.network.Address(j.name) == "" {
		return nil, ErrUnknownNode
	}
	w, err := j.n.network.Probe(ctx, j.name)
	if err != nil {
		return nil, fmt.Errorf("it does not answer: %w; start it with an empty data directory first", err)
	}
	own := j.n.storage.Identity().ClusterID
	if c := w.GetClusterId(); c != "" && c != own {
		return nil, fmt.Errorf("it is in cluster %s, this is cluster %s: move its data directory away and start it empty", c, own)
	}
	if w.GetFiles() == musterv1.PeerWelcome_FILES_DAMAGED {
		return nil, errors.New("it still runs on its damaged files: wait for its repair, or start it with an empty data directory first")
	}
	if slices.Contains(j.n.voters(), w.GetServerId()) {
		return nil, fmt.Errorf("its server %s runs and has a vote: there is nothing to do", w.GetServerId())
	}
	return w, nil
}

// removeOld removes the node's former servers. It reports whether the new one is a member already.
func (j *rejoin) removeOld(ctx context.Context, id string) (isMember bool, err error) {
	var old []Server
	var silent []error
	remaining := 1 // voters, with this one
	for _, s := range j.n.servers() {
		switch {
		case s.ID == id:
			isMember = true
		case s.Name == j.name:
			old = append(old, s)
		case s.Voter && s.Name != j.n.cfg.Name:
			remaining++
			if _, err := j.n.network.Probe(ctx, s.Name); err != nil {
				silent = append(silent, fmt.Errorf("node %s does not answer, and the cluster could lose its majority: start it first: %w", s.Name, err))
			}
		}
	}
	if answering := remaining - len(silent); answering <= remaining/2 {
		return false, silent[0]
	}
	for _, s := range old {
		if err := j.remove(ctx, s.ID); err != nil {
			return isMember, err
		}
		j.removed = s.ID
	}
	return isMember, nil
}

// catchUp waits until the new server has applied everything that was committed before the call.
func (j *rejoin) catchUp(ctx context.Context, id string) error {
	for {
		w, err := j.n.network.Probe(ctx, j.name)
		switch {
		case err != nil: // it may be restarting
		case w.GetServerId() != id:
			return fmt.Errorf("its data directory was emptied again (server %s instead of %s): start over", w.GetServerId(), id)
		case w.GetAppliedIndex() >= j.target && j.n.probe(ctx, id):
			return nil
		}
		select {
		case <-time.After(catchUpInterval):
		case <-ctx.Done():
			return fmt.Errorf("it has not caught up and has no vote yet; repeat this to continue: %w", context.Cause(ctx))
		}
	}
}
