package rpcstatus

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
)

// Error returns a status error with the code of the refusal's reason, its message, and the refusal
// itself as detail. It returns nil for a nil refusal.
func Error(refusal *musterv1.Refusal) error {
	if refusal == nil {
		return nil
	}
	message := refusal.GetMessage()
	if message == "" {
		message = refusal.GetReason().String()
	}
	bare := status.New(Code(refusal.GetReason()), message)
	detailed, err := bare.WithDetails(refusal)
	if err != nil {
		// The refusal cannot be encoded, because a text is not UTF-8. The code is better than nothing.
		return bare.Err()
	}
	return detailed.Err()
}

// New returns the status error of a refusal that only has a reason and a message.
func New(reason musterv1.Reason, format string, args ...any) error {
	return Error(&musterv1.Refusal{Reason: reason, Message: fmt.Sprintf(format, args...)})
}

// Refusal returns the refusal of an error that Error has made, even if it was wrapped or sent; nil
// if there is none.
func Refusal(err error) *musterv1.Refusal {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		return nil
	}
	for _, detail := range st.Details() {
		if refusal, ok := detail.(*musterv1.Refusal); ok {
			return refusal
		}
	}
	return nil
}

// Definite reports whether a call that failed with err was certainly not applied. It is false for
// nil.
func Definite(err error) bool {
	if err == nil {
		return false
	}
	if refusal := Refusal(err); refusal != nil {
		return refusal.GetReason() != musterv1.Reason_REASON_OUTCOME_UNKNOWN
	}
	// Without a refusal the code is from gRPC itself. With these codes no handler has run, or it has
	// refused the call. All others may also mean that the connection broke, or the deadline passed,
	// before the response arrived.
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.OutOfRange,
		codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented:
		return true
	}
	return false
}

// OutcomeUnknown reports whether a call that failed with err may have been applied. To get its
// outcome, retry with the same request id.
func OutcomeUnknown(err error) bool {
	return err != nil && !Definite(err)
}

// Transient reports whether the same request may succeed later or on another node, for example
// without a leader, after a broken connection or during a restore. It is false if the request is
// malformed or a rule refused it.
func Transient(err error) bool {
	if err == nil {
		return false
	}
	if refusal := Refusal(err); refusal != nil {
		code := Code(refusal.GetReason())
		return code == codes.Unavailable || code == codes.ResourceExhausted
	}
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Aborted:
		return true
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// Keys of the metadata by which clients learn the servers. A unary call sends the addresses that it
// knows as ServersKey, separated by commas. A node with another list returns it in a trailer: as
// ServersKey, or as FormerServersKey if it has no leader or was removed.
const (
	ServersKey       = "muster-servers"
	FormerServersKey = "muster-former-servers"
)
