package server

import (
	"context"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// errCallerGone ends a read whose context has ended. Its answer may be incomplete by then.
var errCallerGone = rpcstatus.New(musterv1.Reason_REASON_DROPPED, "the read was canceled, or its deadline has passed: retry")

// beginRead is read for an answer that takes several steps. The state only advances, so each later
// step also sees all writes that were acknowledged before the call.
func (s *Server) beginRead(ctx context.Context, q proto.Message) (rights fsm.Rights, staleness *musterv1.Staleness, err error) {
	staleness, err = s.read(ctx, q, func(_ *fsm.State, r fsm.Rights) { rights = r })
	return rights, staleness, err
}

// steps returns a reader that fails with errCallerGone once ctx has ended.
func (s *Server) steps(ctx context.Context) fsm.StepReader {
	return func(step func(*fsm.State)) error {
		if ctx.Err() != nil {
			return errCallerGone
		}
		s.local(step)
		return nil
	}
}
