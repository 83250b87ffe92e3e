package peers

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// This file has what nodes do about entries that one of them may have lost. A node that knows of
// the loss is in doubt, and the transport applies the rules of storage.Doubt to its elections. A
// loss without a trace, as after a directory was rolled back, shows only to the leader.

var errInDoubt = errors.New("this node may have lost its last write: it does not stand for election")

// checkMayStand returns an error if this node's disk bars it from leading.
func (n *Network) checkMayStand() error {
	switch {
	case !n.cfg.Fence.MayLead():
		return errFenced
	case n.cfg.Storage.Identity().Doubt != nil:
		return errInDoubt
	}
	return nil
}

// hasOutlivedLeader reports whether this node is in doubt, and its leader is silent. Raft does not
// forget a leader then, since its timers are off, and would deny every vote.
func (n *Network) hasOutlivedLeader() bool {
	return n.cfg.Storage.Identity().Doubt != nil && n.cfg.Leader() == ""
}

// interceptInDoubt denies a vote or pre-vote for a log that may lack what this node has lost.
func (t *Transport) interceptInDoubt(rpc raft.RPC) (answered bool) {
	var last storage.Position
	var denial any
	switch q := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		last = storage.Position{Term: q.LastLogTerm, Index: q.LastLogIndex}
		denial = &raft.RequestVoteResponse{RPCHeader: t.Header(), Term: q.Term}
	case *raft.RequestPreVoteRequest:
		last = storage.Position{Term: q.LastLogTerm, Index: q.LastLogIndex}
		denial = &raft.RequestPreVoteResponse{RPCHeader: t.Header(), Term: q.Term}
	default:
		return false
	}
	if t.network.cfg.Storage.Identity().Doubt.Allows(last) {
		return false
	}
	rpc.Respond(denial, nil)
	return true
}

// describeLog returns nil if the log cannot be read.
func (n *Network) describeLog() *musterv1.PeerLog {
	log := &musterv1.PeerLog{}
	if n.cfg.Electorate != nil { // It comes first, so that the log reaches what was applied.
		e := n.cfg.Electorate()
		log.CommittedIndex, log.CommittedTerm, log.Electorate = e.Committed.Index, e.Committed.Term, e.IDs()
	}
	index, term, err := n.cfg.Storage.LastEntry()
	if err != nil {
		return nil
	}
	log.LastIndex, log.LastTerm, log.Term, log.Voters = index, term, n.cfg.Storage.Term(), n.cfg.Voters()
	return log
}

// ProbeLog is Probe for a certain server, which must report its log. An emptied node is another
// server, and one that waits for its repair has no log.
func (n *Network) ProbeLog(ctx context.Context, server string) (*musterv1.PeerWelcome, error) {
	w, err := n.Probe(ctx, storage.NodeName(server))
	if err != nil {
		return nil, err
	}
	if w.GetServerId() != server || w.Log == nil {
		return nil, fmt.Errorf("server %s does not take part in Raft", server)
	}
	return w, nil
}

// acknowledged returns an index that a follower's log must reach, for the leader of a term.
func (t *Transport) acknowledged(server string, term uint64) uint64 {
	stored := t.Stored(server, term)
	t.network.mu.Lock()
	defer t.network.mu.Unlock()
	return max(stored, t.network.holders[server].committed)
}

// checkMemory reports a follower that has lost entries, unless it says so itself.
func (n *Network) checkMemory(server string, last, acknowledged uint64) {
	n.mu.Lock()
	isInDoubt := n.progress[storage.NodeName(server)].files == musterv1.PeerWelcome_FILES_IN_DOUBT
	n.mu.Unlock()
	if last < acknowledged && !isInDoubt && n.cfg.Forgot != nil {
		n.cfg.Forgot(server, last, acknowledged)
	}
}
