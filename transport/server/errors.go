package server

import (
	"context"
	"errors"
	"fmt"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/transport/rpcstatus"
)

// errNotLeading makes forward pass the call on to the leader.
var errNotLeading = rpcstatus.New(musterv1.Reason_REASON_NOT_LEADER, "this node does not lead")

// statusOf turns an error of the system into a gRPC status.
func statusOf(err error) error {
	const retry = "%v: retry with the same request id"
	if refused, ok := errors.AsType[system.Refused](err); ok {
		return rpcstatus.Error(refused.Refusal)
	}
	switch {
	case errors.Is(err, system.ErrNotLeading):
		return errNotLeading
	case errors.Is(err, system.ErrUnbuilt), errors.Is(err, system.ErrOldRules):
		return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "%v", err)
	case errors.Is(err, fsm.ErrStateFile):
		return rpcstatus.New(musterv1.Reason_REASON_BAD_STATE_FILE, "%v; nothing was changed", err)
	case errors.Is(err, system.ErrFull):
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "%v: slow down, then retry", err)
	case errors.Is(err, system.ErrOutcomeUnknown):
		return rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, retry, err)
	case errors.Is(err, system.ErrNotApplied):
		return rpcstatus.New(musterv1.Reason_REASON_DROPPED, "%v: retry", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, retry, err)
	}
	return rpcstatus.New(musterv1.Reason_REASON_INTERNAL, "%v", err)
}

// apply applies a command and returns the part of its outcome that get selects.
func apply[T any](ctx context.Context, s *Server, c *musterv1.Command, get func(*musterv1.Outcome) T) (T, error) {
	c.Caller = callerOf(ctx)
	out, err := s.cfg.System.Propose(ctx, c)
	s.refused(c.Caller, fsm.Rights{}, out.GetRefusal())
	return result(out, err, get)
}

// result returns the part of an outcome that get selects, or the error that the call failed with.
func result[T any](out *musterv1.Outcome, err error, get func(*musterv1.Outcome) T) (T, error) {
	var none T
	if err != nil {
		return none, statusOf(err)
	}
	if r := out.GetRefusal(); r != nil {
		return none, rpcstatus.Error(r)
	}
	return get(out), nil
}

// noSuchJob refuses an unknown job. suffix continues the message after the name.
func noSuchJob(field, name, suffix string) error {
	return rpcstatus.Error(&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_FOUND, Field: field, Message: "there is no job " + name + suffix,
		Detail: &musterv1.Detail{Code: musterv1.Detail_CODE_NO_SUCH_JOB, Args: []string{name}},
	})
}

func noSuchRank(job string, rank uint32) error {
	return rpcstatus.Error(&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_FOUND, Field: "rank",
		Message: fmt.Sprintf("nothing is known of rank %d of job %s: there is no such job, or it has no such rank", rank, job),
		Detail:  &musterv1.Detail{Code: musterv1.Detail_CODE_NO_SUCH_RANK, Args: []string{job}},
	})
}

func notFound(field, format string, args ...any) error {
	return rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_FOUND, Field: field, Message: fmt.Sprintf(format, args...)})
}
