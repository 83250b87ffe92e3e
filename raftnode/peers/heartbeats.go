package peers

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft answers heartbeats beside its main loop, so that a slow disk causes no election. But that
// handler also changes term and role, while the loop acts on the old ones (raft#695). For example,
// a candidate of term 3 gets a heartbeat of term 4, and then a late vote of term 3. It becomes a
// second leader of term 4, and the writes of one leader are lost.
//
// So the handler is never called, and only the main loop changes term and role:
//
//	the heartbeat's term is   the loop is idle   the loop is busy
//	after the stored one      it answers         the heartbeat waits
//	the stored one            it answers         the transport confirms it
//	before the stored one     it answers         the transport rejects it
//
// A confirmation states that this node has helped no later leader. That is true, since Raft stores
// a term before it votes or accepts entries in it.

// SetHeartbeatHandler ignores Raft's handler. No check before a call would be enough, because the
// handler reads term and role again.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.handleHeartbeat)
}

func (t *Transport) handleHeartbeat(rpc raft.RPC) {
	if err := t.checkRequest(rpc); err != nil {
		rpc.Respond(nil, err)
		return
	}
	term, stored := greatestTerm(rpc.Command), t.network.cfg.Storage.Term()
	if term > stored {
		t.deliver(rpc)
		return
	}
	select {
	case t.requests <- rpc:
		return
	default:
	}
	isCurrent := term == stored
	if isCurrent {
		t.confirmedHeartbeat.Store(new(time.Now()))
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: t.Header(), Term: stored, Success: isCurrent}, nil)
}

// ConfirmedHeartbeat returns when the transport last confirmed a heartbeat in place of Raft; zero
// if it never has.
func (t *Transport) ConfirmedHeartbeat() time.Time {
	if at := t.confirmedHeartbeat.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
