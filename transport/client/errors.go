package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

var (
	// ErrNoAnswer is in the chain of an Error if no server could be reached.
	ErrNoAnswer = errors.New("no server answered")
	// ErrClosed is the error of members and calls that end because their client was closed.
	ErrClosed = errors.New("client closed")
)

// Error is the error of a failed call. Its chain contains the error of the last attempt that the
// context did not cut short, the error of the context if that has ended, and ErrNoAnswer if no
// server was reached.
type Error struct {
	// Op is the name of the call, for example "join".
	Op string
	// OutcomeUnknown reports that the request may have been applied. If false, it was not.
	OutcomeUnknown bool
	// Refusal is the reason that the server gave in the attempt that the chain names. It is nil if
	// that attempt had no answer.
	Refusal *musterv1.Refusal
	// Attempts is the number of attempts.
	Attempts int

	causes []error
}

// Error implements error.
func (e *Error) Error() string {
	if e.Refusal.GetReason() == musterv1.Reason_REASON_NOT_ALLOWED && !e.OutcomeUnknown {
		return e.Refusal.GetMessage() // it names the action
	}
	text := e.Op
	for _, cause := range e.causes {
		text += ": " + causeText(cause)
	}
	if e.Attempts > 1 {
		text += fmt.Sprintf(" (after %d attempts)", e.Attempts)
	}
	if e.OutcomeUnknown {
		text += "; it may have been applied: check before you try again"
	}
	return text
}

// causeText omits what gRPC puts around a message.
func causeText(err error) string {
	if refusal := rpcstatus.Refusal(err); refusal.GetMessage() != "" {
		return refusal.GetMessage()
	}
	if _, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return fmt.Sprintf("%s (%s)", status.Convert(err).Message(), status.Code(err))
	}
	return err.Error()
}

// Unwrap returns the causes.
func (e *Error) Unwrap() []error {
	return e.causes
}

// RefusalOf returns the refusal of a server that caused err, or nil.
func RefusalOf(err error) *musterv1.Refusal {
	var failed *Error
	if errors.As(err, &failed) && failed.Refusal != nil {
		return failed.Refusal
	}
	return rpcstatus.Refusal(err)
}

// OutcomeUnknown reports whether the request that failed with err may have been applied.
func OutcomeUnknown(err error) bool {
	var failed *Error
	if errors.As(err, &failed) {
		return failed.OutcomeUnknown
	}
	return rpcstatus.OutcomeUnknown(err)
}

// Ended is the error of a member that the cluster has ended.
type Ended struct {
	// Kind is KIND_SUPERSEDED, KIND_ENDED or KIND_UNKNOWN.
	Kind musterv1.Verdict_Kind
	// Status is the final status of the world if Kind is KIND_ENDED.
	Status musterv1.Status
	// Proc is the member, with its incarnation.
	Proc *musterv1.ProcRef
}

// Error implements error.
func (e *Ended) Error() string {
	member := fmt.Sprintf("%s[%d] incarnation %d", e.Proc.GetWorld(), e.Proc.GetRank(), e.Proc.GetIncarnation())
	switch e.Kind {
	case musterv1.Verdict_KIND_SUPERSEDED:
		return member + " was superseded: a newer incarnation holds the rank"
	case musterv1.Verdict_KIND_ENDED:
		return fmt.Sprintf("%s: its world has ended (%s)", member, e.Status)
	}
	return member + " is no longer known to the cluster"
}

// Stopped is the error of a member that the cluster asked to stop, if it has no Handler or is
// detached. Other members end with their world.
type Stopped struct {
	// Operation is the number of the stop operation.
	Operation uint64
	// Reason is the reason that the operator gave. It may be empty.
	Reason string
}

// Error implements error.
func (e *Stopped) Error() string {
	if e.Reason == "" {
		return fmt.Sprintf("asked to stop (operation %d)", e.Operation)
	}
	return fmt.Sprintf("asked to stop (operation %d): %s", e.Operation, e.Reason)
}

// Orphaned is the error of a member that reached no leader for longer than its OrphanTimeout.
type Orphaned struct {
	// Silent is the time since the member sent its last acknowledged report.
	Silent time.Duration
}

// Error implements error.
func (o *Orphaned) Error() string {
	return fmt.Sprintf("no leader reached for %v: the settings orphan-stop and orphan-timeout end the member",
		o.Silent.Round(time.Millisecond))
}

// contextError returns the error of a context that has ended, with its cause if that is another
// one.
func contextError(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), cause)
	}
	return ctx.Err()
}
