package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

// keptCommands are those of a host that can resume. The zero value has none.
type keptCommands struct {
	mu    sync.Mutex
	byKey map[string]*Command
	route *execRoute // of the last session
}

// keptCommand is the part of a Command that outlasts sessions.
type keptCommand struct {
	stream   *execStream
	heard    chan struct{} // has an element after a segment of the caller
	rerouted chan struct{}
	steps    sync.RWMutex            // held for writing while the command is frozen
	finished atomic.Bool             // the stream has the exit
	end      context.CancelCauseFunc // of the command's context
	begun    bool                    // it may have started; belongs to the goroutine of serve
}

// execRoute leads to the leader of a session. Its connection is its own, so that no report or order
// waits behind data.
type execRoute struct {
	ctx  context.Context
	conn func() (*grpc.ClientConn, error)
}

// follow moves all commands to the leader that has welcomed a session.
func (k *keptCommands) follow(s *session) {
	ctx, servers, address := s.stream.Context(), s.member.client.servers, s.address
	k.mu.Lock()
	defer k.mu.Unlock()
	k.route = &execRoute{ctx, sync.OnceValues(func() (*grpc.ClientConn, error) {
		conn, err := servers.newConn(address)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = conn.Close() })
		}
		return conn, err
	})}
	for _, c := range k.byKey {
		nudge(c.kept.rerouted)
	}
}

func (k *keptCommands) has(claim *musterv1.ExecClaim) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.byKey[string(claim.GetKey())]
	if c == nil {
		return false
	}
	a, b := c.Order.GetClaim().GetOwner(), claim.GetOwner()
	return a.GetKind() == b.GetKind() && a.GetName() == b.GetName() && a.GetSerial() == b.GetSerial()
}

// keep serves a command from a state on, until the leader ends it or its caller stays away.
func (h *hosting) keep(c *Command, from frozenCommand) {
	stream, key := newExecStream(make(chan struct{}, 1)), string(c.Order.GetClaim().GetKey())
	stream.out = *bytes.NewBuffer(from.Output)
	stream.account = h.budget.open(c.owner())
	stream.account.hold(stream.out.Len())
	stream.acked, stream.sent, stream.consumed = from.Acked, from.Acked, from.Consumed
	c.kept = &keptCommand{stream: stream, heard: make(chan struct{}, 1), rerouted: make(chan struct{}, 1), begun: from.Handler != nil}
	c.kept.finished.Store(from.Finished)
	c.reading, c.Inherited = make(chan struct{}, 1), from.Handler
	c.ctx, c.kept.end = context.WithCancelCause(h.member.ctx)
	c.cancel = func() { c.kept.end(nil) }
	h.kept.mu.Lock()
	defer h.kept.mu.Unlock()
	if h.kept.byKey == nil {
		h.kept.byKey = map[string]*Command{}
	}
	h.kept.byKey[key] = c
	go func() {
		defer stream.account.close()
		if !c.kept.finished.Load() {
			c.Finish(h.runKept(c))
		}
		<-c.ctx.Done()
	}()
	go func() {
		h.kept.serve(c)
		stream.close()
		h.kept.mu.Lock()
		defer h.kept.mu.Unlock()
		delete(h.kept.byKey, key)
	}()
}

// runKept starts a command only when its caller has the key. Until then that may ask for another.
func (h *hosting) runKept(c *Command) *musterv1.ExecExit {
	if c.Inherited == nil {
		select {
		case <-c.kept.heard:
		case <-c.ctx.Done():
			return &musterv1.ExecExit{Aborted: true}
		}
		var valid bool
		if c.startBy, valid = h.member.leaseEnd(); !valid || c.Rank == nil {
			return &musterv1.ExecExit{Aborted: true, Failure: "the rank or the lease of its host had ended when the command arrived; try again"}
		}
	}
	return h.handler.(ExecHandler).Exec(c.ctx, c)
}

// serve calls each leader until the command must end.
func (k *keptCommands) serve(c *Command) {
	defer c.cancel()
	away := time.AfterFunc(execResumeTimeout, c.cancel)
	defer away.Stop()
	for pause := firstPause; c.ctx.Err() == nil; pause = min(2*pause, longestLongPause) {
		hasLease := len(c.Order.GetClaim().GetLease()) > 0
		if hasLease && (c.kept.begun || c.kept.finished.Load()) { // the leader ends it with that lease
			away.Stop()
		}
		k.mu.Lock()
		route := k.route
		k.mu.Unlock()
		if route != nil && route.ctx.Err() == nil {
			connected, err := route.call(c, away)
			if errors.Is(err, io.EOF) || errors.Is(err, errStreamBroken) {
				c.kept.end(ErrExecEnded)
				return
			}
			if connected {
				away.Reset(execResumeTimeout)
				pause = firstPoll
			}
		}
		select {
		case <-c.kept.rerouted:
			pause = firstPause
		case <-time.After(pause):
		case <-c.ctx.Done():
		}
	}
}

// call makes one call of ServeExec. It stops away when the caller is connected.
func (r *execRoute) call(c *Command, away *time.Timer) (connected bool, err error) {
	conn, err := r.conn()
	if err != nil {
		return false, err
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	if !c.kept.begun || c.kept.finished.Load() {
		ctx = metadata.AppendToOutgoingContext(ctx, rpcstatus.IdleKey, "1")
	}
	call, err := newMembers(conn).ServeExec(ctx, withSegmentCodec())
	if err != nil {
		return false, err
	}
	// Recv returns why a send has failed.
	_ = call.Send(&musterv1.ServeExecRequest{Body: &musterv1.ServeExecRequest_Claim{Claim: c.Order.GetClaim()}})
	stream := c.kept.stream
	stream.expectResend()
	for err == nil {
		var m *musterv1.ServeExecResponse
		m, err = call.Recv()
		switch {
		case m.GetSegment() != nil:
			err = stream.receive(m.GetSegment())
			c.kept.begun = true
			nudge(c.kept.heard)
		case m.GetConnected():
			stream.rewind()
			if !connected {
				connected = true
				away.Stop()
				sending.Go(func() {
					defer cancel()
					sendSegments(ctx, call, stream)
				})
			}
		}
	}
	return connected, err
}

// sendSegments sends each segment of a stream when it is due, until the context ends or the stream
// needs a new call.
func sendSegments(ctx context.Context, call musterv1grpc.MemberService_ServeExecClient, stream *execStream) {
	for ctx.Err() == nil && !stream.needsResend() {
		if segment := stream.segment(); segment != nil {
			_ = call.Send(&musterv1.ServeExecRequest{Body: &musterv1.ServeExecRequest_Segment{Segment: segment}})
		}
		select {
		case <-stream.due:
		case <-ctx.Done():
		}
	}
}
