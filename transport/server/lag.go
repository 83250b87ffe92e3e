package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/clock"
	"muster/transport/mux"
	"muster/transport/tlsconf"
)

// A follower cannot tell a wrong credential from one that it has not applied yet. So it calls none
// unknown before it has all that the leader had when the call arrived.

const (
	// catchUpTimeout is how long a call waits for that. Then the client tries another node.
	catchUpTimeout = time.Second
	// leaderQueryPause lies between two queries, so that strangers cannot load the leader.
	leaderQueryPause = 10 * time.Millisecond
)

// lagging is the refusal of a credential that a follower does not know.
var lagging = &musterv1.Refusal{
	Reason: musterv1.Reason_REASON_NO_LEADER, Message: "this node cannot check the credential until it has caught up: try again in a moment",
}

// leaderQueries lets calls share queries for the number of the leader's state.
type leaderQueries struct {
	turn  chan struct{} // has an element while a call reads or renews the answer
	begun atomic.Uint64 // queries so far

	ended  time.Time // of the last query
	number uint64    // its answer; 0 if it failed
}

// catchUp reports whether this node reaches the present state of the leader in time.
func (s *Server) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	wanted := s.leaderNumber(ctx)
	return wanted != 0 && poll(ctx, func() (reached bool) {
		s.local(func(st *fsm.State) { reached = st.Number() >= wanted })
		return reached
	})
}

// leaderNumber returns the answer to a query that began after the call; 0 if there is none.
func (s *Server) leaderNumber(ctx context.Context) uint64 {
	q := &s.queries
	before := q.begun.Load()
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-ctx.Done():
		return 0
	}
	if q.begun.Load() == before {
		if !clock.Sleep(ctx, leaderQueryPause-time.Since(q.ended)) {
			return 0
		}
		q.begun.Add(1)
		q.number, q.ended = s.queryLeader(ctx), time.Now()
	}
	return q.number
}

func (s *Server) queryLeader(ctx context.Context) uint64 {
	leader := s.cfg.Node.Leader()
	if leader == nil {
		return 0
	}
	conn, err := s.peers.get(leader.Node, leader.Address)
	if err != nil {
		return 0
	}
	status, err := musterv1grpc.NewClusterServiceClient(conn).Status(ctx, &musterv1.StatusRequest{Local: true})
	if err != nil || !reportsItselfLeader(status) {
		return 0
	}
	return status.GetState().GetNumber()
}

// identifyCurrent is identify for a call that may wait until this node has caught up.
func (s *Server) identifyCurrent(ctx context.Context, from *mux.Remote, header string) (*musterv1.Caller, *musterv1.Refusal) {
	caller, refusal := s.identify(from, header)
	if refusal == lagging && s.catchUp(ctx) {
		if caller, refusal = s.identify(from, header); refusal == lagging {
			refusal = unknownCaller(tlsconf.NoCredential)
		}
	}
	return caller, refusal
}

type doubtContext struct{}

// doubt is a gRPC call whose credential this node does not know.
type doubt struct {
	header string
	settle func() // lets the connection have the next one
}

// admitDoubtful gives a call a stream on which it waits for its refusal, since tap must not block.
// A connection has one such call at a time, which bounds what a stranger can make this node buffer.
func (c *conn) admitDoubtful(ctx context.Context, header string) (context.Context, error) {
	if !c.doubting.CompareAndSwap(false, true) {
		return ctx, c.s.credentialError(lagging)
	}
	d := &doubt{header, sync.OnceFunc(func() { c.doubting.Store(false) })}
	context.AfterFunc(ctx, d.settle)
	return context.WithValue(ctx, doubtContext{}, d), nil
}

// refuseDoubtful returns an error for each call of admitDoubtful, and nil for others. It must come
// before the request is read. A credential that turns out valid is accepted with the retry.
func refuseDoubtful(ctx context.Context) error {
	d, _ := ctx.Value(doubtContext{}).(*doubt)
	if d == nil {
		return nil
	}
	defer d.settle()
	c := connOf(ctx)
	caller, refusal := c.s.identifyCurrent(ctx, c.remote.Remote, d.header)
	if refusal == nil {
		refusal = lagging
	}
	return c.refuse(caller, refusal)
}
