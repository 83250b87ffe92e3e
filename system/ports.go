package system

import (
	"context"
	"errors"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Errors of a Term wrap one of these. The transport maps each to a Reason.
var (
	// ErrNotApplied means that the request was not applied and never will be. It is safe to send it
	// to the leader with the same request id.
	ErrNotApplied = errors.New("certainly not applied")
	// ErrOutcomeUnknown means that the request may have been applied, or may still be. Send it again
	// with the same request id.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrFull means that a bounded queue is full. The request was not applied.
	ErrFull = errors.New("queue full")
)

// ErrNotLeading means that no leadership term is published on this node. It wraps ErrNotApplied.
var ErrNotLeading error = notLeading{}

type notLeading struct{}

func (notLeading) Error() string { return "this node does not lead" }
func (notLeading) Unwrap() error { return ErrNotApplied }

// Term is one leadership of this node, from its applied TermStart until it is lost. Safe for
// concurrent use.
type Term interface {
	// Context ends with the leadership.
	Context() context.Context
	// Number is the Raft term.
	Number() uint64
	// Begin starts writing entries, which the Sealer completes. Earlier proposals wait for it.
	Begin(Sealer)
	// Propose applies a command and returns its outcome. Errors wrap ErrNotApplied, ErrOutcomeUnknown
	// or ErrFull.
	Propose(ctx context.Context, c *musterv1.Command) (*musterv1.Outcome, error)
	// Submit is Propose in two steps. Commands are applied in the order of their submission. wait
	// need not be called.
	Submit(ctx context.Context, c *musterv1.Command) (wait func() (*musterv1.Outcome, error))
	// Declines returns why a command would be refused now, for example because the disk is full; nil
	// if it would be accepted.
	Declines(c *musterv1.Command) *musterv1.Refusal
	// Resign ends the term and transfers leadership to another node. The reason is logged. It does
	// not block.
	Resign(reason string)
	// Poke calls the Sealer soon, even if no proposal waits.
	Poke()
	// OldestInFlight returns when the oldest proposal that is not applied yet was made.
	OldestInFlight() (time.Time, bool)
	// ReadBarrier returns once this node has applied every write that was acknowledged before the
	// call.
	ReadBarrier(ctx context.Context) error
}

// Sealer completes an entry just before it goes to the log: see leadership.Seal.
type Sealer interface {
	Seal(e *musterv1.Entry, space int) (settle func([]*musterv1.Outcome, error))
}

// State is the replicated state as applied on this node. Read holds the read lock while f runs. f
// must return within about a millisecond, must not block, and must keep only (immutable) messages
// of the State.
type State interface {
	Read(f func(*fsm.State))
}

// Sessions are the open streams of members on this node. The methods do not block and may be
// called with the state's lock held. Each sends its message on the stream of the member that it
// concerns. Without such a stream the message is dropped.
type Sessions interface {
	// SendOrders sends a member all orders that it has not confirmed, ascending. They are dropped
	// together, and are delivered after the next hello: a member that gets one of them never takes an
	// earlier one.
	SendOrders(to *musterv1.ProcRef, orders []*musterv1.Order)
	// SendVerdict sends a verdict to the member it is about.
	SendVerdict(*musterv1.Verdict)
	// SendEnded tells a host that a world has ended.
	SendEnded(host *musterv1.ProcRef, e *musterv1.WorldEnded)
	// SendNotices tells a host what its programs must know.
	SendNotices(*musterv1.Notices)
	// SendSignal tells a host to signal programs.
	SendSignal(*musterv1.RankSignal)
	// SendPost sends a post to its addressee. It returns AWAY or BUSY if the post was dropped,
	// otherwise UNSPECIFIED.
	SendPost(*musterv1.Post) musterv1.Delivery
	// SendReceipt sends a receipt to the sender of the post.
	SendReceipt(*musterv1.Receipt)
	// SendAddress sends an address to the member that is interested in it.
	SendAddress(*musterv1.AddressUpdate)
	// Caller returns the caller of the stream that speaks for this incarnation, or nil.
	Caller(*musterv1.ProcRef) *musterv1.Caller
	// Usage returns what a host has last reported of its programs, or nil.
	Usage(host *musterv1.ProcRef) *musterv1.HostUsage
	// Attached reports whether a stream speaks for this incarnation.
	Attached(*musterv1.ProcRef) bool
	// SendSettings sends Session.Settings to each stream that has other settings. Unlike the other
	// methods, it must be called without the state's lock.
	SendSettings()
}
