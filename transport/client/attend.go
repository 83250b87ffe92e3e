package client

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Attend holds or ends the lease that WorldSpec.Lease and ExecStart.Lease name. It waits for a
// leader, and calls noted once that has the request.
//
// A request that holds the lease then returns only when ctx ends, or the call breaks. In that case
// call again at once.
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
	if rpcstatus.Refusal(err).GetReason() == musterv1.Reason_REASON_FULL { // other leases may last for days
		return nil, &final{err: err}
	}
	return stream, err
}
