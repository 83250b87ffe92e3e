package client

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Attend holds or ends the lease that WorldSpec.Lease and ExecStart.Lease name. It waits for a
// leader, and calls noted once that has the request.
//
// A request that holds the lease then returns only when ctx ends, or the call breaks. In that case
// call again at once. An older cluster refuses with REASON_UNSUPPORTED.
func (c *Cluster) Attend(ctx context.Context, q *musterv1.AttendRequest, noted func()) error {
	lasting, cancel := c.client.untilClosed(ctx)
	defer cancel()
	stream, err := do(ctx, c.client, call{op: "hold a lease", read: true},
		func(attempt context.Context, conn grpc.ClientConnInterface) (attendCall, error) {
			return callAttend(lasting, attempt, conn, q)
		})
	if err != nil {
		return err
	}
	noted()
	_, err = stream.Recv()
	if errors.Is(err, io.EOF) {
		return nil
	}
	c.client.learn(rpcstatus.Refusal(err))
	return fmt.Errorf("hold a lease: %w", err)
}

type attendCall = grpc.ServerStreamingClient[musterv1.AttendResponse]

// callAttend returns a call that the leader has answered, and that outlives its attempt.
func callAttend(lasting, attempt context.Context, conn grpc.ClientConnInterface, q *musterv1.AttendRequest) (_ attendCall, err error) {
	running, cancel := context.WithCancel(lasting)
	stop := context.AfterFunc(attempt, cancel)
	defer func() {
		if !stop() {
			err = status.FromContextError(attempt.Err()).Err()
		}
		if err != nil {
			cancel()
		}
	}()
	stream, err := newJobs(conn).Attend(running, q)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotConnected, err)
	}
	_, err = stream.Recv()
	switch refusal := rpcstatus.Refusal(err); {
	case refusal.GetReason() == musterv1.Reason_REASON_FULL: // other leases may last for days
		return nil, &final{err: err}
	case refusal == nil && status.Code(err) == codes.Unimplemented:
		return nil, errOlderServer()
	}
	return stream, err
}

func errOlderServer() error {
	return rpcstatus.New(musterv1.Reason_REASON_UNSUPPORTED, "the server is of an older release; see 'muster cluster upgrade-check'")
}
