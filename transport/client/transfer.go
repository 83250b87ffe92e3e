package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

const (
	// transferRetryLimit is how long a transfer is retried while all its attempts fail.
	transferRetryLimit = 30 * time.Second
	// transferStall ends an attempt that moves no data, since the disk of its server may hang.
	transferStall = time.Minute
	// replicationTimeout is how long an upload waits for the servers to copy it among themselves.
	replicationTimeout = 6 * time.Minute
)

var errStalled = errors.New("the server has stopped to respond")

// transfer is a call that moves much data, and that any server serves. Each attempt has a
// connection of its own, so that no heartbeat waits behind the data.
type transfer struct {
	client   *Client
	op       string
	watchdog *time.Timer // ends the present attempt
	failing  time.Time   // since when; zero after progress
}

// advanced notes progress that a failure does not undo.
func (t *transfer) advanced() {
	t.failing = time.Time{}
	t.watchdog.Reset(transferStall)
}

// run tries the servers in rounds, until one succeeds or refuses for good.
func (t *transfer) run(ctx context.Context, send func(context.Context, grpc.ClientConnInterface) error) error {
	ctx, cancel := t.client.untilClosed(ctx)
	defer cancel()
	failed := &Error{Op: t.op}
	pause := delay{first: firstLongPause, longest: longestLongPause}
	for {
		curable := false // another round may succeed
		failed.Refusal = nil
		for _, address := range t.order() {
			err := t.attempt(ctx, address, send)
			if err == nil {
				return nil
			}
			mayPass, last := t.afterFailure(ctx, err, failed)
			if last != nil {
				return last
			}
			curable = curable || mayPass
		}
		if !curable || time.Since(t.failing) > transferRetryLimit {
			return failed
		}
		_ = pause.wait(ctx) // the next attempt reports the end of the context
	}
}

// afterFailure records the error of an attempt in failed. mayPass reports whether the same server
// may succeed later. last is the error of the transfer if no other attempt must follow.
func (t *transfer) afterFailure(ctx context.Context, err error, failed *Error) (mayPass bool, last error) {
	failed.Attempts++
	if ctx.Err() != nil {
		failed.causes = append([]error{contextError(ctx)}, failed.causes...)
		return false, failed
	}
	refusal := rpcstatus.Refusal(err)
	t.client.learn(refusal)
	if f, ok := errors.AsType[*final](err); ok {
		return false, &Error{Op: t.op, causes: []error{f.err}}
	}
	if rejection := t.client.servers.rejection(); rejection != nil {
		return false, &Error{Op: t.op, causes: []error{rejection}}
	}
	// Another server may have room, but waiting does not help this one.
	needsOtherServer := refusal.GetReason() == musterv1.Reason_REASON_DISK
	if !needsOtherServer && !rpcstatus.Transient(err) && !errors.Is(err, errStalled) {
		return false, &Error{Op: t.op, Refusal: refusal, causes: []error{err}}
	}
	switch {
	case refusal != nil:
		failed.Refusal, failed.causes = refusal, []error{err}
	case failed.Refusal == nil: // a refusal of this round explains more than a missing answer
		failed.causes = []error{ErrNoAnswer, err}
	}
	if t.failing.IsZero() {
		t.failing = time.Now()
	}
	return !needsOtherServer, nil
}

// order returns the servers in a random order, which spreads the load of many hosts. The leader
// comes last, since it has the heartbeats to serve. Those that were unreachable come after it.
func (t *transfer) order() []string {
	s, leader := t.client.servers, t.client.leader.address()
	s.mu.Lock()
	defer s.mu.Unlock()
	addresses := s.candidates()
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	rank := func(address string) int {
		switch {
		case s.byAddress[address].failure != nil:
			return 2
		case address == leader:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(addresses, func(a, b string) int { return rank(a) - rank(b) })
	return addresses
}

func (t *transfer) attempt(ctx context.Context, address string, send func(context.Context, grpc.ClientConnInterface) error) error {
	conn, err := t.client.servers.newConn(address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t.watchdog = time.AfterFunc(transferStall, func() { cancel(errStalled) })
	defer t.watchdog.Stop()
	if err = send(ctx, conn); err != nil && errors.Is(context.Cause(ctx), errStalled) {
		return fmt.Errorf("server %s: %w", address, errStalled)
	}
	return err
}
