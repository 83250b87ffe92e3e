package peers

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// rpcTimeout limits dialling, and one Raft message with its response. It must exceed the slowest
	// disk write of a healthy follower.
	rpcTimeout = 3 * time.Second
	// pooledConnections is how many used connections to each server Raft keeps.
	pooledConnections = 3
)

// errFenced is why a node with a closed fence sends nothing.
var errFenced = errors.New("this node's disk hangs or refuses writes: it sends nothing")

// Transport carries the messages of one Raft. It rejects messages of strangers and implausible
// terms, keeps a node with a closed fence silent, and records which followers respond.
//
// It embeds the concrete type, because embedding the interface would hide pre-votes from Raft.
type Transport struct {
	*raft.NetworkTransport
	network *Network
	acks    acks

	pipelines sync.Map                 // the keys are the open ones
	committed atomic.Pointer[position] // see Committed

	requests chan raft.RPC // for Raft
	closed   chan struct{}
	close    func() error

	heartbeats      sync.WaitGroup // that Raft is answering
	heartbeatsMu    sync.Mutex
	heartbeatsEnded bool
}

var (
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// NewTransport returns the transport for a Raft that starts now. Close it before the next one.
func (n *Network) NewTransport() *Transport { return newTransport(n, n.newStreams()) }

func newTransport(n *Network, layer raft.StreamLayer) *Transport {
	t := &Transport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:                  layer,
			MaxPool:                 pooledConnections,
			Timeout:                 rpcTimeout,
			Logger:                  n.cfg.Logger.Named("raft"),
			MsgpackUseNewTimeFormat: true,
		}),
		network: n, requests: make(chan raft.RPC), closed: make(chan struct{}),
	}
	forwarded := make(chan struct{})
	go func() {
		defer close(forwarded)
		t.forward()
	}()
	t.close = sync.OnceValue(func() error {
		close(t.closed)
		<-forwarded
		return t.NetworkTransport.Close()
	})
	return t
}

// Consumer returns the requests of other nodes.
func (t *Transport) Consumer() <-chan raft.RPC { return t.requests }

// Close closes the transport.
func (t *Transport) Close() error { return t.close() }

// Header returns the header for messages of this node.
func (t *Transport) Header() raft.RPCHeader {
	server := []byte(t.LocalAddr())
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: server, Addr: server}
}

// forward passes requests to Raft, except those that intercept answers.
func (t *Transport) forward() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if t.intercept(rpc) {
				continue
			}
			if q, isSnapshot := rpc.Command.(*raft.InstallSnapshotRequest); isSnapshot {
				t.deliverSnapshot(rpc, q)
			} else {
				t.deliver(rpc)
			}
		case <-t.closed:
			return
		}
	}
}

// deliver waits until Raft takes a request, or the transport is closed.
func (t *Transport) deliver(rpc raft.RPC) {
	select {
	case t.requests <- rpc:
	case <-t.closed:
	}
}

// deliverSnapshot passes a snapshot to Raft, unless this node has a later one (compacted.go).
//
// A heartbeat from the sender goes first, which makes a candidate a follower. With the snapshot
// alone Raft stays a candidate, but notes a leader that it never forgets. If that leader then dies,
// the node refuses every pre-vote, and no other is elected.
func (t *Transport) deliverSnapshot(rpc raft.RPC, q *raft.InstallSnapshotRequest) {
	answered := make(chan raft.RPCResponse, 1)
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term}
	t.deliver(raft.RPC{Command: heartbeat, RespChan: answered})
	// Raft has taken the heartbeat, so it has finished installing any earlier snapshot.
	if q.LastLogIndex < t.network.loadedSnapshotIndex() {
		go t.confirmOldSnapshot(rpc, answered)
		return
	}
	t.deliver(rpc)
}

// intercept answers requests that Raft must not see. Those are invalid ones, and requests for votes
// or orders to stand for election that this node may not follow. It also answers some pre-votes.
func (t *Transport) intercept(rpc raft.RPC) bool {
	if err := t.checkRequest(rpc); err != nil {
		refuse(rpc, err)
		return true
	}
	switch q := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		t.network.noteCommitted(string(q.ID), q.LeaderCommitIndex)
		t.network.skipCompacted(q)
	case *raft.RequestVoteRequest:
		return t.interceptVote(rpc, q)
	case *raft.TimeoutNowRequest:
		return t.interceptTimeoutNow(rpc)
	case *raft.RequestPreVoteRequest:
		granted, ok := t.decidePreVote(q)
		if ok {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: t.Header(), Term: q.Term, Granted: granted}, nil)
		}
		return ok
	}
	return false
}

// interceptVote denies the vote while the fence is closed. Otherwise Raft answers, and the request
// is changed so that Raft skips the checks that do not apply to it.
func (t *Transport) interceptVote(rpc raft.RPC, q *raft.RequestVoteRequest) (answered bool) {
	if t.network.cfg.Fence.Closed() {
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: t.Header(), Term: q.Term}, nil)
		return true
	}
	if t.network.cfg.Promised(q) {
		q.LeadershipTransfer = true // Raft then skips the check that it has no leader, and only that
	}
	if t.network.isNewVoter(q.ID, position{q.LastLogIndex, q.LastLogTerm}) {
		q.ID = nil // Raft then skips the check of the configuration, and only that
	}
	return false
}

// interceptTimeoutNow refuses an order to stand for election if this node may not lead.
func (t *Transport) interceptTimeoutNow(rpc raft.RPC) (answered bool) {
	if !t.network.cfg.Fence.MayLead() {
		rpc.Respond(nil, errFenced)
		return true
	}
	if !t.isVoter() { // Raft would stand anyway
		rpc.Respond(nil, errNoVote)
		return true
	}
	return false
}

// decidePreVote returns the answer to a pre-vote. If ok is false, Raft answers it.
func (t *Transport) decidePreVote(q *raft.RequestPreVoteRequest) (granted, ok bool) {
	if t.network.cfg.Fence.Closed() {
		return false, true
	}
	granted, ok = t.network.cfg.PreVote(q)
	if ok {
		return granted, true
	}
	if t.network.cfg.Leader() == "" && t.network.isNewVoter(q.ID, position{q.LastLogIndex, q.LastLogTerm}) {
		return true, true
	}
	return false, false
}

// checkRequest returns an error for a sender without a connection here, or an implausible term.
func (t *Transport) checkRequest(rpc raft.RPC) error {
	m, ok := rpc.Command.(raft.WithRPCHeader)
	if !ok || !t.network.connected(func(server string) bool { return server == string(m.GetRPCHeader().ID) }) {
		return errors.New("the message names a sender that has no connection here")
	}
	return t.network.cfg.Storage.CheckRequestTerm(greatestTerm(rpc.Command))
}

// greatestTerm returns the greatest term that Raft would store from a request; 0 if it has none.
func greatestTerm(request any) uint64 {
	switch q := request.(type) {
	case *raft.AppendEntriesRequest:
		term := q.Term
		for _, entry := range q.Entries {
			term = max(term, entry.Term)
		}
		return term
	case *raft.InstallSnapshotRequest:
		return max(q.Term, q.LastLogTerm)
	case *raft.RequestVoteRequest:
		return q.Term
	case *raft.RequestPreVoteRequest:
		return q.Term
	}
	return 0
}

// refuse responds with an error. It first skips a snapshot, which precedes the next message.
func refuse(rpc raft.RPC, err error) {
	if rpc.Reader == nil {
		rpc.Respond(nil, err)
		return
	}
	go func() { // ends with the connection at the latest
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(nil, err)
	}()
}

// StandForElection makes this node's own Raft start an election at once.
func (t *Transport) StandForElection(ctx context.Context) error {
	resp := make(chan raft.RPCResponse, 1)
	select {
	case t.requests <- raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: t.Header()}, RespChan: resp}:
	case <-t.closed:
		return raft.ErrTransportShutdown
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case r := <-resp:
		return r.Error
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// OrderElection makes another server start an election at once, as Raft's own transfer does.
func (t *Transport) OrderElection(server string) error {
	order := &raft.TimeoutNowRequest{RPCHeader: t.Header()}
	return resend(func() error {
		return t.TimeoutNow(raft.ServerID(server), raft.ServerAddress(server), order, &raft.TimeoutNowResponse{})
	})
}

// SetHeartbeatHandler registers the function that answers heartbeats outside of Raft's main loop.
func (t *Transport) SetHeartbeatHandler(answer func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if !t.beginHeartbeat() {
			rpc.Respond(nil, raft.ErrRaftShutdown)
			return
		}
		defer t.heartbeats.Done()
		if err := t.checkRequest(rpc); err != nil {
			rpc.Respond(nil, err)
			return
		}
		answer(rpc)
	})
}

// beginHeartbeat reports false after EndHeartbeats. The answer holds no mutex, since it may wait
// for the disk, and virtual time would stand still.
func (t *Transport) beginHeartbeat() bool {
	t.heartbeatsMu.Lock()
	defer t.heartbeatsMu.Unlock()
	if !t.heartbeatsEnded {
		t.heartbeats.Add(1)
	}
	return !t.heartbeatsEnded
}

// EndHeartbeats waits until Raft has answered its last heartbeat, and refuses later ones. The
// shutdown of Raft does not: a late heartbeat would write a term into a closed log, and panic.
func (t *Transport) EndHeartbeats() {
	t.heartbeatsMu.Lock()
	t.heartbeatsEnded = true
	t.heartbeatsMu.Unlock()
	t.heartbeats.Wait()
}

// AppendEntries sends entries or a heartbeat, and records the response of the follower.
func (t *Transport) AppendEntries(id raft.ServerID, address raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0 {
		t.paceHeartbeat(string(id))
	}
	if err := t.awaitDemotion(id, req); err != nil {
		return err
	}
	if t.network.cfg.Fence.Closed() {
		return errFenced
	}
	round := t.acks.current()
	err := resend(func() error { return t.NetworkTransport.AppendEntries(id, address, req, resp) })
	if err == nil {
		err = t.checkResponse(resp.Term)
	}
	if err == nil && resp.Success && resp.Term == req.Term {
		t.acks.record(string(id), round)
		t.recordStored(string(id), req)
	}
	return err
}

// recordStored notes how far the log of a follower reaches that has accepted a message.
func (t *Transport) recordStored(server string, req *raft.AppendEntriesRequest) {
	t.acks.recordStored(server, req)
	end := req.PrevLogEntry + uint64(len(req.Entries))
	t.network.noteCommitted(server, min(end, req.LeaderCommitIndex))
}

// AppendEntriesPipeline returns a pipeline that cannot block.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, address raft.ServerAddress) (raft.AppendPipeline, error) {
	if t.network.cfg.Fence.Closed() {
		return nil, errFenced
	}
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, address)
	if err != nil {
		return nil, err
	}
	return newPipeline(p, t, id), nil
}

// InstallSnapshot sends a snapshot.
func (t *Transport) InstallSnapshot(id raft.ServerID, address raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.network.cfg.Fence.Closed() {
		return errFenced
	}
	if err := t.NetworkTransport.InstallSnapshot(id, address, req, resp, data); err != nil {
		return err
	}
	return t.checkResponse(resp.Term)
}

// RequestVote requests a vote.
func (t *Transport) RequestVote(id raft.ServerID, address raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.network.cfg.Fence.MayLead() {
		return errFenced
	}
	if !t.isVoter() { // it was ordered to stand while it stored its demotion
		return errNoVote
	}
	if err := resend(func() error { return t.NetworkTransport.RequestVote(id, address, req, resp) }); err != nil {
		return err
	}
	return t.checkResponse(resp.Term)
}

// RequestPreVote asks a server whether it would grant its vote.
func (t *Transport) RequestPreVote(id raft.ServerID, address raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.network.cfg.Fence.MayLead() {
		return errFenced
	}
	if err := resend(func() error { return t.NetworkTransport.RequestPreVote(id, address, req, resp) }); err != nil {
		return err
	}
	return t.checkResponse(resp.Term)
}

// checkResponse returns an error for an implausible term, which Raft would adopt.
func (t *Transport) checkResponse(term uint64) error {
	return t.network.cfg.Storage.CheckResponseTerm(term)
}

// resend repeats send while connections turn out to be broken. Nothing watches the connections that
// Raft keeps, so after a server has restarted all of them may be. Without resend each would cost a
// vote. Only for messages that may arrive twice.
func resend(send func() error) error {
	for range pooledConnections {
		if err := send(); !isBroken(err) {
			return err
		}
	}
	return send()
}

func isBroken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}
