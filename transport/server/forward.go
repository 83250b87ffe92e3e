package server

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

const (
	// maxAnswer bounds a leader's response to a forwarded call. The SDK accepts as much.
	maxAnswer = 64 << 20
	// forwardedKey is the metadata of a forwarded call, which is not forwarded again.
	forwardedKey = "muster-forwarded"
	// callerKey is the metadata that names the caller of a forwarded call.
	callerKey = "muster-caller-bin"
	// publishTimeout is how long a call waits on a node that was just elected until its term is
	// published, which takes a write on two disks.
	publishTimeout = 100 * time.Millisecond
	pollInterval   = time.Millisecond
)

// forward passes a call on to the leader if this node does not lead. There is one hop at most, so
// that nodes that disagree on the leader cannot send a call around in circles. If the leader does
// not respond, the outcome is unknown.
func (s *Server) forward(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	resp, err := handle(ctx, req)
	if rpcstatus.Refusal(err).GetReason() != musterv1.Reason_REASON_NOT_LEADER {
		return resp, err
	}
	sit := share.Stand(ctx)
	hint := s.cfg.Node.Leader()
	if hint == nil && s.cfg.Node.Elected() && s.awaitTerm(ctx) {
		if err := sit(); err != nil {
			return nil, statusOf(err)
		}
		return handle(ctx, req) // the first attempt had no effect
	}
	self := s.cfg.Node.Name()
	if hint == nil {
		problem := s.cfg.Node.Problem()
		if problem != "" {
			problem = " (" + problem + ")"
		}
		return nil, rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "node %s knows of no leader: try again in a moment%s", self, problem)
	}
	refusal := &musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_LEADER, Message: "node " + self + " does not lead, " + hint.Node + " may", Leader: hint}
	if hint.Node == self {
		refusal.Leader, refusal.Message = nil, "node "+self+" was just elected and is not ready yet: try again in a moment"
		return nil, rpcstatus.Error(refusal)
	}
	if md, ok := metadata.FromIncomingContext(ctx); ok && len(md.Get(forwardedKey)) > 0 {
		return nil, rpcstatus.Error(refusal)
	}
	conn, err := s.peers.get(hint.Node, hint.Address)
	if err != nil {
		return nil, rpcstatus.Error(refusal)
	}
	_, out := messagesOf(info.FullMethod)
	err = conn.Invoke(s.forwarded(ctx), info.FullMethod, req, out)
	if err != nil && rpcstatus.Refusal(err) == nil && !rpcstatus.Definite(err) {
		return nil, rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN,
			"forwarded to node %s, which did not respond (%v): retry with the same request id", hint.Node, err)
	}
	if err != nil {
		return nil, err
	}
	_ = sit() // for the encoding; the answer is worth it even if the turn does not come
	return out, nil
}

// forwarded returns the context for a call to another node on behalf of the present caller.
func (s *Server) forwarded(ctx context.Context) context.Context {
	caller, _ := proto.Marshal(callerOf(ctx)) // its texts are UTF-8
	callerVersion := version.OfCaller(metadata.ValueFromIncomingContext(ctx, version.Key))
	return metadata.AppendToOutgoingContext(ctx,
		forwardedKey, s.cfg.Node.Name(), callerKey, string(caller), version.Key, strconv.Itoa(int(callerVersion)))
}

// queryPeers calls all other nodes at once, and returns the answers that arrive in time, by name.
func queryPeers[T any](ctx context.Context, s *Server, call func(context.Context, *grpc.ClientConn) (T, error)) map[string]T {
	share.Stand(ctx) // the rest of such a call is cheap
	ctx, cancel := context.WithTimeout(ctx, peerStatusTimeout)
	defer cancel()
	var mu sync.Mutex
	var wait sync.WaitGroup
	answers := map[string]T{}
	for _, p := range s.cfg.Node.Peers() {
		if p.GetName() == s.cfg.Node.Name() {
			continue
		}
		wait.Go(func() {
			conn, err := s.peers.get(p.GetName(), p.GetAddress())
			if err != nil {
				return
			}
			if answer, err := call(ctx, conn); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[p.GetName()] = answer
			}
		})
	}
	wait.Wait()
	return answers
}

// awaitTerm reports whether this node publishes a term in time.
func (s *Server) awaitTerm(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	return poll(ctx, func() bool {
		_, _, leads := s.cfg.System.Leading()
		return leads
	})
}

// poll calls done until it returns true, or ctx ends.
func poll(ctx context.Context, done func() bool) bool {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// peers are connections to other nodes, opened on first use: one to each, at its latest address.
// Safe for concurrent use.
type peers struct {
	dial    func(ctx context.Context, address string) (net.Conn, error)
	options []grpc.DialOption

	mu     sync.Mutex
	conns  map[string]*grpc.ClientConn // by node
	closed bool
}

func newPeers(dial func(context.Context, string) (net.Conn, error), options ...grpc.DialOption) *peers {
	return &peers{dial: dial, options: options, conns: map[string]*grpc.ClientConn{}}
}

func (p *peers) get(node, address string) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, grpc.ErrServerStopped
	}
	target := "passthrough:///" + address
	old := p.conns[node]
	if old != nil && old.Target() == target {
		return old, nil
	}
	c, err := grpc.NewClient(target, append(slices.Clip(p.options),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // dial does the handshake
		grpc.WithContextDialer(p.dial),
		// Without pings, one call after the other would time out on a connection that has stalled.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: idlePing, Timeout: pingTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}))...)
	if err != nil {
		return nil, err
	}
	if old != nil {
		_ = old.Close()
	}
	p.conns[node] = c
	return c, nil
}

func (p *peers) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, c := range p.conns {
		_ = c.Close()
	}
}
