package raftnode

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	autopilot "github.com/hashicorp/raft-autopilot"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxEntry limits the commands of an entry, in bytes. A larger single command gets its own entry.
	maxEntry = 256 << 10
	// maxProposals limits the proposals in an entry. The rest is reserved for the Sealer.
	maxProposals = maxEntry * 3 / 4
	// maxCommand limits a single command. Entries above 512 KiB delay all that follow.
	maxCommand = 512 << 10
	// maxPending limits the entries in flight. Meanwhile the next one fills. Joins gain nothing from
	// more than one.
	maxPending = 4
	// maxPendingChunks is how many more entries may be in flight if they have chunks of a restore.
	// Raft writes waiting entries together. That matters, since each write to boltdb also rewrites the
	// last three or four entries.
	maxPendingChunks = 32
	// maxQueue and maxQueueBytes limit the proposals that wait for an entry. A quarter of both is
	// reserved for commands that begin nothing, so that a flood of joins does not keep out a stop.
	maxQueue      = 8192
	maxQueueBytes = 16 << 20
	// manyCommands in one entry show that callers are queuing, so another entry will follow.
	manyCommands = 16
	// enqueueTimeout limits handing an entry to a busy Raft, which most likely waits for its disk.
	enqueueTimeout = time.Second
)

// Term is one leadership of this node. It begins when its TermStart entry has been applied here,
// and ends when the leadership is lost or the Term is renewed. Its methods may be called
// concurrently, also after its end.
type Term struct {
	health atomic.Pointer[autopilot.State] // of the servers; nil at first

	node     *Node
	number   uint64
	ctx      context.Context
	cancel   context.CancelCauseFunc
	wake     chan struct{} // capacity one: the Sealer may have commands
	slots    chan struct{} // one element per entry in flight or being built
	verifier verifier

	mu         sync.Mutex
	sealed     chan struct{} // closed when the sealing goroutine has returned; nil before Begin
	queue      []*proposal
	queueBytes int
	joinBatch  joinBatch
	pending    []*pendingEntry // oldest first
	building   bool            // an entry is being built
	held       bool            // the queue waits for more proposals, or for an entry to be applied
	ended      error           // why the term has ended; nil before
	paused     bool            // leadership is being transferred
	idle       chan struct{}   // closed when a paused term has no entry in flight
}

// proposal is one command whose caller waits for the outcome.
type proposal struct {
	command *musterv1.Command
	size    int
	result  chan result // capacity one
}

type result struct {
	outcome *musterv1.Outcome
	err     error
}

func newTerm(n *Node, number uint64) *Term {
	t := &Term{node: n, number: number, wake: make(chan struct{}, 1), slots: make(chan struct{}, maxPending+maxPendingChunks)}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.verifier.verify = n.verifyLeadership
	return t
}

// Context ends with the term. Its cause is ErrNotLeader or ErrNotServing.
func (t *Term) Context() context.Context { return t.ctx }

// Number returns the Raft term.
func (t *Term) Number() uint64 { return t.number }

// Begin starts sealing entries. Earlier proposals wait until then. Later calls have no effect.
func (t *Term) Begin(s Sealer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sealed != nil || t.ended != nil {
		return
	}
	t.sealed = make(chan struct{})
	go t.seal(s)
}

// Poke makes the term call the Sealer even if no proposal waits. It never blocks.
func (t *Term) Poke() { signal(t.wake) }

// Propose applies a command and returns its outcome. Errors are ErrNotApplied and
// ErrOutcomeUnknown, wrapped together with the reason: ErrNotLeader, ErrFull, ErrTooLarge or the
// cause of ctx. The command must not be changed after the call.
func (t *Term) Propose(ctx context.Context, c *musterv1.Command) (*musterv1.Outcome, error) {
	return t.Submit(ctx, c)()
}

// Submit is Propose in two steps: the returned function waits for the outcome, and need not be
// called. Commands are applied in the order in which they were submitted.
func (t *Term) Submit(ctx context.Context, c *musterv1.Command) (wait func() (*musterv1.Outcome, error)) {
	p := &proposal{command: c, size: commandSize(c), result: make(chan result, 1)}
	if err := t.enqueue(ctx, p); err != nil {
		return func() (*musterv1.Outcome, error) { return nil, fmt.Errorf("%w: %w", ErrNotApplied, err) }
	}
	t.Poke()
	return func() (*musterv1.Outcome, error) { return t.await(ctx, p) }
}

// await waits for the outcome of a proposal. If ctx ends first, it tries to withdraw the proposal.
func (t *Term) await(ctx context.Context, p *proposal) (*musterv1.Outcome, error) {
	select {
	case r := <-p.result:
		return r.outcome, r.err
	case <-ctx.Done():
	}
	if t.dequeue(p) {
		return nil, fmt.Errorf("%w: %w", ErrNotApplied, context.Cause(ctx))
	}
	select {
	case r := <-p.result: // it came at the same moment
		return r.outcome, r.err
	default:
		return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// commandSize returns how many bytes a command adds to an encoded Entry: one for the tag, and a
// field.
func commandSize(c *musterv1.Command) int { return 1 + protowire.SizeBytes(proto.Size(c)) }

func (t *Term) enqueue(ctx context.Context, p *proposal) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if p.size > maxCommand {
		return fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, p.size, maxCommand)
	}
	most, mostBytes := maxQueue, maxQueueBytes
	if beginsWork(p.command) {
		most, mostBytes = maxQueue/4*3, maxQueueBytes/4*3
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.ended != nil:
		return t.ended
	case t.paused:
		return fmt.Errorf("%w: leadership is being transferred", ErrNotLeader)
	case len(t.queue) >= most || t.queueBytes+p.size > mostBytes:
		return fmt.Errorf("%w: %d commands with %d bytes", ErrFull, len(t.queue), t.queueBytes)
	}
	t.queue = append(t.queue, p)
	t.queueBytes += p.size
	if p.command.GetJoin() == nil {
		t.joinBatch = joinBatch{}
	}
	return nil
}

// beginsWork reports whether a command adds a member, a world or a program.
func beginsWork(c *musterv1.Command) bool {
	switch c.GetBody().(type) {
	case *musterv1.Command_Join, *musterv1.Command_UpsertWorld, *musterv1.Command_Restart, *musterv1.Command_Start,
		*musterv1.Command_SubmitJob:
		return true
	}
	return false
}

// dequeue removes a proposal that is in no entry yet, and reports whether it did.
func (t *Term) dequeue(p *proposal) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.queue, p)
	if i < 0 {
		return false
	}
	t.queue = append(t.queue[:i:i], t.queue[i+1:]...) // a copy: entries share the array
	t.queueBytes -= p.size
	return true
}

// OldestInFlight returns when the oldest entry in flight was handed to Raft; false without one.
func (t *Term) OldestInFlight() (time.Time, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		return time.Time{}, false
	}
	return t.pending[0].since, true
}

// Renew ends this term while the node stays leader. Another TermStart then yields another Term. It
// is for use after a restore, and never blocks.
func (t *Term) Renew() {
	t.end(fmt.Errorf("%w: the term is being renewed", ErrNotLeader))
	replace(t.node.renewals, t)
}

// Resign ends this term and transfers leadership to another node. If no node accepts, this one
// starts another Term. It is for a leader that cannot do its work, and never blocks.
//
// If terms of this node keep resigning before Begin, the transfers are delayed more and more.
func (t *Term) Resign(reason string) {
	t.end(fmt.Errorf("%w: %s", ErrNotLeader, reason))
	replace(t.node.resignations, resignation{t, reason})
}

// hasBegun reports whether Begin was called before the end.
func (t *Term) hasBegun() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sealed != nil
}

// end rejects queued proposals and ends the context. Entries in flight still get their result.
func (t *Term) end(why error) {
	t.mu.Lock()
	if t.ended == nil {
		t.ended = why
	}
	queue := t.queue
	t.queue, t.queueBytes = nil, 0
	t.mu.Unlock()
	t.cancel(why)
	for _, p := range queue {
		p.result <- result{err: fmt.Errorf("%w: %w", ErrNotApplied, why)}
	}
}

// waitSealed waits until no entry of an ended term can reach Raft.
func (t *Term) waitSealed() {
	t.mu.Lock()
	sealed := t.sealed
	t.mu.Unlock()
	if sealed != nil {
		<-sealed
	}
}

// pause stops accepting and sealing proposals. The channel closes when no entry is in flight.
func (t *Term) pause() (<-chan struct{}, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended != nil {
		return nil, t.ended
	}
	t.paused, t.idle = true, make(chan struct{})
	t.checkIdle()
	return t.idle, nil
}

// resume ends a pause after a failed transfer.
func (t *Term) resume() {
	t.mu.Lock()
	t.paused, t.idle = false, nil
	t.mu.Unlock()
	t.Poke()
}

// checkIdle closes idle if no entry is in flight. Called with mu held.
func (t *Term) checkIdle() {
	if t.idle == nil || t.building || len(t.pending) > 0 {
		return
	}
	select {
	case <-t.idle:
	default:
		close(t.idle)
	}
}
