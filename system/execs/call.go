package execs

import (
	"context"
	"errors"
	"iter"
	"sync"

	"golang.org/x/sync/errgroup"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// ErrCredit means that a caller has broken the rules of flow control.
var ErrCredit = errors.New("it has sent a frame without credit, or a credit without a frame")

// Config describes a Call. All fields are required.
type Config struct {
	Start *musterv1.ExecStart
	// Caller is the name for the logs of hosts.
	Caller string
	// Target returns the present run of a rank.
	Target func(rank uint32) fsm.ExecTarget
	// Session returns that of a host, or nil.
	Session func(host *musterv1.ProcRef) *Session
	// Send sends a message to the caller. It is not called concurrently.
	Send func(*musterv1.ExecResponse) error
}

// Call runs the commands of one caller. Safe for concurrent use.
type Call struct {
	cfg Config

	mu       sync.Mutex
	requests map[uint32]*inbox[*musterv1.ExecRequest] // by rank
}

// NewCall returns a Call that has not started a command yet.
func NewCall(cfg Config) *Call {
	cfg.Send = inTurn(cfg.Send)
	c := &Call{cfg: cfg, requests: map[uint32]*inbox[*musterv1.ExecRequest]{}}
	if !cfg.Start.GetAll() {
		c.open(cfg.Start.GetRank()) // input may arrive before the command starts
	}
	return c
}

// Receive passes input or a credit to its command, without blocking. It drops those for a command
// that has ended.
func (c *Call) Receive(q *musterv1.ExecRequest) {
	rank := q.GetCreditForRank()
	if q.GetInput() != nil {
		rank = c.cfg.Start.GetRank()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests[rank].put(q)
}

// Run runs the command beside each of the ranks, some at a time. It returns nil when the caller has
// consumed all exits. An error, which may be the cause of ctx, has ended all commands.
func (c *Call) Run(ctx context.Context, ranks iter.Seq[uint32], parallel int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for rank := range ranks {
		group.Go(func() error {
			defer c.close(rank)
			return (&command{call: c, rank: rank, requests: c.open(rank)}).run(ctx)
		})
		if ctx.Err() != nil {
			group.Go(func() error { return context.Cause(ctx) }) // the other ranks are missing
			break
		}
	}
	return group.Wait()
}

func (c *Call) open(rank uint32) *inbox[*musterv1.ExecRequest] {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests[rank] == nil {
		c.requests[rank] = newInbox[*musterv1.ExecRequest]()
	}
	return c.requests[rank]
}

func (c *Call) close(rank uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.requests, rank)
}

func (c *Call) send(ctx context.Context, r *musterv1.ExecResponse) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return c.cfg.Send(r)
}

// inTurn makes send safe for concurrent use. It keeps the first error: once the peer has failed to
// read, no other command may wait for it.
func inTurn[M any](send func(M) error) func(M) error {
	failure := make(chan error, 1)
	failure <- nil
	return func(m M) error {
		err := <-failure
		if err == nil {
			err = send(m)
		}
		failure <- err
		return err
	}
}
