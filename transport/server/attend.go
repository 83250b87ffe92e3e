package server

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/tap"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/form"
	"muster/transport/rpcstatus"
	"muster/transport/server/internal/admit"
)

// Attend holds the lease of a caller while the call lasts. The pings of gRPC find a dead one.
func (v *jobService) Attend(q *musterv1.AttendRequest, stream grpc.ServerStreamingServer[musterv1.AttendResponse]) error {
	s := v.s
	if err := form.Check(q); err != nil {
		return err
	}
	ctx, end := context.WithCancelCause(stream.Context())
	defer end(nil)
	term := s.cfg.System.TermContext()
	owner, err := s.readLeaseOwner(ctx, q)
	if err != nil {
		return s.execError(err)
	}
	defer s.untilTermEnds(term, func() { end(errNotLeading) })()
	leave, err := s.cfg.System.Attend(owner, q)
	if err != nil {
		return s.execError(errNotLeading)
	}
	err = stream.Send(&musterv1.AttendResponse{})
	if err == nil && q.End == musterv1.AttendRequest_END_UNSPECIFIED {
		<-ctx.Done()
		err = s.execError(context.Cause(ctx))
	}
	mayCallAgain := rpcstatus.Refusal(err) != nil && rpcstatus.Transient(err)
	leave(!mayCallAgain && !connOf(ctx).wasCutOff())
	return err
}

// readLeaseOwner authorizes a call of Attend in its turn. A call that ends a lease returns at once,
// so a script could flood the leader with those.
func (s *Server) readLeaseOwner(ctx context.Context, q *musterv1.AttendRequest) (owner string, _ error) {
	turn := admit.Request{
		Key: s.flowOf(callerOf(ctx), "Attend"), Connection: connOf(ctx).Conn, Overhead: writeOverhead, Seatless: true, OfStream: true,
	}
	call, err := s.queue.Enter(ctx, turn)
	if err != nil {
		return "", context.Cause(ctx)
	}
	defer call.End(false)
	_, err = s.read(ctx, q, func(_ *fsm.State, r fsm.Rights) { owner = r.Owner() })
	return owner, err
}

// hasLostCaller reports whether a command has a lease that has ended.
func (s *Server) hasLostCaller(claim *musterv1.ExecClaim) bool {
	if len(claim.GetLease()) == 0 {
		return false
	}
	var rights fsm.Rights
	s.local(func(st *fsm.State) { rights, _ = st.RightsOf(claim.GetOwner()) })
	return s.cfg.System.CallerHasGone(rights.Owner(), claim.Lease)
}

// refuseBeforeRestore makes the callers of a lost cluster try again. The new one does not know them
// or their jobs yet, and they would take that for the end of their commands.
func (s *Server) refuseBeforeRestore(call *tap.Info) error {
	outlastsCluster := call.FullMethodName == musterv1grpc.JobService_Attend_FullMethodName ||
		call.FullMethodName == musterv1grpc.SystemService_Exec_FullMethodName ||
		slices.Contains(call.Header[rpcstatus.PurposeKey], rpcstatus.PurposeWait)
	if outlastsCluster && s.cfg.AwaitsRestore != nil && s.cfg.AwaitsRestore() {
		return rpcstatus.New(musterv1.Reason_REASON_RESTORING, "this new cluster is waiting for `muster state restore`; try again after that")
	}
	return nil
}
