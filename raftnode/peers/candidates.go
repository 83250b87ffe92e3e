package peers

import (
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// A candidate that has got an order to stand stays a candidate when a leader sends it entries. But
// it has computed its majority at the start. If three voters became five meanwhile, two votes would
// elect it. So Raft gets a configuration only while it is no candidate. All orders pass through
// forward, so that none comes between that check and the configuration.

var errStanding = errors.New("this server stands for election: it takes no change of the members")

// order is this node's own order to stand for election.
type order struct {
	rpc       raft.RPC
	withdrawn <-chan struct{}
}

// StandForElection makes this node's own Raft start an election at once.
func (t *Transport) StandForElection(ctx context.Context) error {
	resp := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: t.Header()}, RespChan: resp}
	for orders := t.orders; ; orders = nil { // The second turn waits for the response.
		select {
		case orders <- order{rpc, ctx.Done()}:
		case r := <-resp:
			return r.Error
		case <-t.closed:
			return raft.ErrTransportShutdown
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (t *Transport) deliverOrder(o order) {
	select {
	case t.requests <- o.rpc:
	case <-o.withdrawn:
	case <-t.closed:
	}
}

// mayChangeMembers reports whether entries have a configuration, or may replace one.
func (n *Network) mayChangeMembers(q *raft.AppendEntriesRequest) bool {
	if len(q.Entries) == 0 {
		return false
	}
	last, _ := n.cfg.Indexes()
	return q.Entries[0].Index <= last || slices.ContainsFunc(q.Entries, isConfiguration)
}

// deliverConfiguration passes entries to Raft that may change the members.
func (t *Transport) deliverConfiguration(rpc raft.RPC, q *raft.AppendEntriesRequest) {
	if _, err := t.follow(q.RPCHeader, q.Term); err != nil {
		refuse(rpc, err)
		return
	}
	t.deliver(rpc)
}

// follow gives Raft a heartbeat of a leader, and fails if Raft accepts it but stays a candidate.
// The response also shows that Raft has finished all earlier requests.
func (t *Transport) follow(leader raft.RPCHeader, term uint64) (*raft.AppendEntriesResponse, error) {
	answer := t.callRaft(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: leader, Term: term}})
	if answer.Error != nil {
		return nil, answer.Error
	}
	resp := answer.Response.(*raft.AppendEntriesResponse)
	if standing := t.network.cfg.Standing; resp.Success && standing != nil && standing() {
		return nil, errStanding
	}
	return resp, nil
}

func isConfiguration(e *raft.Log) bool { return e.Type == raft.LogConfiguration }
