package admit

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"time"
)

// The reasons of a refusal.
var (
	ErrFull = errors.New("too many of your calls are waiting")
	ErrLate = errors.New("the call would time out before it could be served")
)

const (
	// callBytes is the memory of a waiting call without its request: mostly a stack.
	callBytes = 16 << 10
	// decodedGrowth is about how much larger a request is in memory than on the wire.
	decodedGrowth = 8
	// bytesPerWeight of a request count as another call in the window of its flow.
	bytesPerWeight = 8 << 10
)

// Key identifies a flow.
type Key struct{ Team, Caller, Method string }

// Request describes a call.
type Request struct {
	Key
	// Connection is a comparable value that identifies the client's connection; nil if unknown.
	Connection any
	// Bytes is the size of the encoded request.
	Bytes int
	// Overhead is processor time that each turn costs elsewhere, for example in gRPC or in Raft.
	Overhead time.Duration
	// Seatless calls compute little before they wait or end. They take their turn, but no seat.
	Seatless bool
	// Writes marks a call that waits for a commit.
	Writes bool
	// Continues marks a later page of a listing.
	Continues bool
	// OfStream marks a step of an open stream. It is never refused: streams have their own limit.
	OfStream bool
}

// Call is an admitted call. Its methods must be called by one goroutine at a time.
type Call struct {
	Request
	queue   *Queue
	flow    *flow
	verdict chan error // capacity 1; ends a wait

	// These are guarded by queue.mu.
	line       *list.List // in which it waits; nil if it does not
	place      *list.Element
	waitsSince time.Time
	hasBegun   bool
	class      class     // of its last turn
	seatedAt   time.Time // zero without a seat
	took       time.Duration
}

// Enter waits for the turn of a call, which must End afterwards. The error is ErrFull or ErrLate.
func (q *Queue) Enter(ctx context.Context, r Request) (*Call, error) {
	c := &Call{Request: r, queue: q, verdict: make(chan error, 1)}
	if err := c.Sit(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// Sit waits for a seat after Stand. It goes before the flow's new calls, and fails like Enter.
func (c *Call) Sit(ctx context.Context) error {
	if ctx.Err() != nil {
		return ErrLate
	}
	usualCost := c.enqueue()
	if len(c.verdict) > 0 {
		return <-c.verdict
	}
	var late <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok && !c.OfStream {
		// The refusal must arrive in time. After a timeout, a client would suspect the leader, and
		// would not know the outcome of a write.
		left := time.Until(deadline)
		timer := time.NewTimer(left - min(max(left/4, usualCost), left*3/4))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case err := <-c.verdict:
		return err
	case <-late:
	case <-ctx.Done():
	}
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	if c.line != nil {
		now := time.Now()
		c.queue.endWait(c, now, ErrLate)
		c.queue.dispatch(now)
	}
	return <-c.verdict
}

// enqueue begins a wait, and returns how long the calls of the flow compute.
func (c *Call) enqueue() time.Duration {
	q := c.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	c.flow, c.waitsSince = q.flowOf(c.Key, now), now
	c.flow.add(c, now)
	if c.Writes {
		q.writers.add(c, now)
	}
	q.dispatch(now)
	q.shed(now)
	return c.flow.usualCost
}

// Stand gives up the seat before the call waits for something. It reports whether there was one.
func (c *Call) Stand() bool {
	q := c.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	hadSeat := c.freeSeat(now)
	q.dispatch(now)
	return hadSeat
}

// End ends the call. hasNextPage means that its answer is a page of a listing, but not the last.
func (c *Call) End(hasNextPage bool) {
	q := c.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	c.freeSeat(now)
	c.flow.end(c, hasNextPage, now)
	q.pauses.endYield(c, now)
	q.dispatch(now)
}

// takeSeat is called with queue.mu held.
func (c *Call) takeSeat(now time.Time) {
	c.queue.seated[c.class] = append(c.queue.seated[c.class], c)
	c.seatedAt = now
}

// freeSeat is called with queue.mu held.
func (c *Call) freeSeat(now time.Time) (hadSeat bool) {
	if c.seatedAt.IsZero() {
		return false
	}
	c.queue.seated[c.class] = slices.DeleteFunc(c.queue.seated[c.class], func(other *Call) bool { return other == c })
	c.queue.charge(c, now.Sub(c.seatedAt), now)
	c.seatedAt = time.Time{}
	return true
}

// memory returns what the call counts toward maxWaitingBytes.
func (c *Call) memory() int {
	if c.OfStream {
		return 0
	}
	return callBytes + decodedGrowth*c.Bytes
}

// weight returns what the call counts toward the window of its flow.
func (c *Call) weight() int { return 1 + c.Bytes/bytesPerWeight }
