package peers

import (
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
	// rpcTimeout limits dialling, and a small Raft message with its response (see stalls.go). It
	// must exceed the slowest disk write of a healthy follower.
	rpcTimeout = 3 * time.Second
	// pooledConnections is how many used connections to each server Raft keeps.
	pooledConnections = 3
	// fencedWait is how long a request waits for a Raft whose disk is at fault.
	fencedWait = time.Second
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
	orders   chan order    // for forward
	closed   chan struct{}
	close    func() error

	confirmedHeartbeat atomic.Pointer[time.Time] // see ConfirmedHeartbeat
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
		network: n, requests: make(chan raft.RPC), orders: make(chan order), closed: make(chan struct{}),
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
			if !t.intercept(rpc) {
				t.dispatch(rpc)
			}
		case o := <-t.orders:
			t.deliverOrder(o)
		case <-t.closed:
			return
		}
	}
}

func (t *Transport) dispatch(rpc raft.RPC) {
	snapshot, isSnapshot := rpc.Command.(*raft.InstallSnapshotRequest)
	entries, isAppend := rpc.Command.(*raft.AppendEntriesRequest)
	switch {
	case isSnapshot:
		t.deliverSnapshot(rpc, snapshot)
	case isAppend && t.network.mayChangeMembers(entries):
		t.deliverConfiguration(rpc, entries)
	default:
		t.deliver(rpc)
	}
}

// deliver waits until Raft takes a request, or the transport is closed. Raft may wait for a full
// disk for hours. Requests are refused meanwhile, since each would keep its connection open.
func (t *Transport) deliver(rpc raft.RPC) {
	for {
		select {
		case t.requests <- rpc:
			return
		case <-t.closed:
			return
		case <-time.After(fencedWait):
		}
		if t.network.cfg.Fence.Closed() {
			refuse(rpc, errFenced)
			return
		}
	}
}

// callRaft delivers a request, and returns the response in place of sending it.
func (t *Transport) callRaft(rpc raft.RPC) raft.RPCResponse {
	answered := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answered
	t.deliver(rpc)
	select {
	case response := <-answered:
		return response
	case <-t.closed:
		return raft.RPCResponse{Error: raft.ErrTransportShutdown}
	}
}

// intercept answers requests that Raft must not see. Those are invalid ones, and requests for votes
// or orders to stand for election that this node may not follow. It also answers some pre-votes.
func (t *Transport) intercept(rpc raft.RPC) bool {
	if err := t.checkRequest(rpc); err != nil {
		refuse(rpc, err)
		return true
	}
	if t.network.cfg.Storage.Outdated() {
		refuse(rpc, errOutdated)
		return true
	}
	if t.interceptInDoubt(rpc) {
		return true
	}
	switch q := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		t.network.noteCommitted(string(q.ID), q.LeaderCommitIndex)
		limitCommit(q)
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

// limitCommit keeps the commit index within the part of the log that a request compares. Raft would
// commit up to the end of its own log, whose further entries may be those of a deposed leader.
func limitCommit(q *raft.AppendEntriesRequest) {
	q.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry+uint64(len(q.Entries)))
}

// interceptVote denies the vote while the fence is closed. Otherwise Raft answers, and the request
// is changed so that Raft skips the checks that do not apply to it.
func (t *Transport) interceptVote(rpc raft.RPC, q *raft.RequestVoteRequest) (answered bool) {
	if t.network.cfg.Fence.Closed() {
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: t.Header(), Term: q.Term}, nil)
		return true
	}
	if t.network.cfg.Promised(q) || t.network.hasOutlivedLeader() {
		q.LeadershipTransfer = true // Raft then skips the check that it has no leader, and only that
	}
	if t.network.isNewVoter(q.ID, position{q.LastLogIndex, q.LastLogTerm}) {
		q.ID = nil // Raft then skips the check of the configuration, and only that
	}
	return false
}

// interceptTimeoutNow refuses an order to stand for election if this node may not lead.
func (t *Transport) interceptTimeoutNow(rpc raft.RPC) (answered bool) {
	if err := t.network.checkMayStand(); err != nil {
		rpc.Respond(nil, err)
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
	last := position{q.LastLogIndex, q.LastLogTerm}
	if t.network.cfg.Leader() == "" && t.network.isNewVoter(q.ID, last) {
		return true, true
	}
	if t.network.hasOutlivedLeader() && q.Term >= t.network.cfg.Storage.Term() && t.network.isNewer(last) {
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

// OrderElection makes another server start an election at once, as Raft's own transfer does.
func (t *Transport) OrderElection(server string) error {
	order := &raft.TimeoutNowRequest{RPCHeader: t.Header()}
	return resend(func() error {
		return t.TimeoutNow(raft.ServerID(server), raft.ServerAddress(server), order, &raft.TimeoutNowResponse{})
	})
}

// checkLeading returns an error if this node must send no message as the leader of a term.
//
// The goroutines that replicate outlive a leadership, and read the log as the next leader changes
// it. They would send its entries and its commit index in their old term, to a follower that has
// not left that term. Raft stores a later term before it changes the log, so a message that passes
// this check after it was built has none of that.
func (t *Transport) checkLeading(term uint64) error {
	switch {
	case t.network.cfg.Fence.Closed():
		return errFenced
	case term < t.network.cfg.Storage.Term():
		return raft.ErrLeadershipLost
	}
	return nil
}

// AppendEntries sends entries or a heartbeat, and records the response of the follower.
func (t *Transport) AppendEntries(id raft.ServerID, address raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0 {
		t.paceHeartbeat(string(id))
	}
	if err := t.holdBack(id, req); err != nil {
		return err
	}
	if err := t.checkLeading(req.Term); err != nil {
		return err
	}
	round, acknowledged := t.acks.current(), t.acknowledged(string(id), req.Term)
	err := resend(func() error { return t.NetworkTransport.AppendEntries(id, address, req, resp) })
	if err == nil {
		err = t.checkResponse(resp.Term)
	}
	if err == nil && !resp.Success && resp.Term == req.Term {
		t.network.checkMemory(string(id), resp.LastLog, acknowledged)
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
	committed := req.LeaderCommitIndex
	if at := t.committed.Load(); at != nil && at.term == req.Term { // Another follower was quicker.
		committed = max(committed, at.index)
	}
	t.network.noteCommitted(server, min(end, committed))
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
	if err := t.checkLeading(req.Term); err != nil {
		return err
	}
	if err := t.NetworkTransport.InstallSnapshot(id, address, req, resp, data); err != nil {
		return err
	}
	return t.checkResponse(resp.Term)
}

// RequestVote requests a vote.
func (t *Transport) RequestVote(id raft.ServerID, address raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.network.checkMayStand(); err != nil {
		return err
	}
	if !t.isVoter() { // it was ordered to stand while it stored its demotion
		return errNoVote
	}
	if t.network.cfg.Storage.Outdated() {
		return errOutdated
	}
	if err := resend(func() error { return t.NetworkTransport.RequestVote(id, address, req, resp) }); err != nil {
		return err
	}
	return t.checkResponse(resp.Term)
}

// RequestPreVote asks a server whether it would grant its vote.
func (t *Transport) RequestPreVote(id raft.ServerID, address raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.network.checkMayStand(); err != nil {
		return err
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
