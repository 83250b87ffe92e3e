package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

const (
	// One attempt may take this long before another server is tried. The limit doubles after each
	// attempt that reaches it.
	firstAttempt, longestAttempt = 2 * time.Second, 16 * time.Second
	// If a server has not answered a call after firstHang, the client polls for another leader,
	// and again after at most longestHang.
	firstHang, longestHang = 100 * time.Millisecond, 200 * time.Millisecond
	// A client that knows no leader may write through a follower. It gives that forwardTimeout,
	// since the outcome of an attempt that it leaves is unknown.
	forwardTimeout = time.Second
	// Pauses between attempts. A new leader is often elected within milliseconds, so the first
	// poll for it comes early.
	firstPause, longestPause = 20 * time.Millisecond, 150 * time.Millisecond
	firstPoll                = 2 * time.Millisecond
	// maxUnrecognized is how often a call retries with a credential that is unknown. A follower may
	// not have it yet.
	maxUnrecognized = 4
	// Pauses after a server reported that it is overloaded or not ready.
	firstLongPause, longestLongPause = 100 * time.Millisecond, 2 * time.Second
)

// call describes a request and how it may be repeated.
type call struct {
	op string // the name in errors, for example "join"
	// issued is the field of a write that a refusal as too old or stale sets to the present number.
	issued *uint64
	// read requests change nothing, so their outcome is never unknown.
	read bool
	// once: the request has no id. It is not repeated if it may have been applied.
	once bool
	// staleIsFinal: a refusal as stale ends the call.
	staleIsFinal bool
	// unlimited attempts end only with the context.
	unlimited bool
	// slow: the server waits for hosts, so each attempt may take longestAttempt.
	slow bool
	// onFailure is called with the error of each attempt that fails. It may be nil.
	onFailure func(error)
}

// final is the error of an attempt that must be the last one, for example because the data to send
// can be read only once.
type final struct {
	err     error
	unknown bool // the request may have been applied
}

func (f *final) Error() string { return f.err.Error() }
func (f *final) Unwrap() error { return f.err }

// attempt sends a request once, over a connection that is ready.
type attempt[A any] func(context.Context, grpc.ClientConnInterface) (A, error)

// rpc returns the attempt that calls a method of a gRPC service.
func rpc[S, Q, A any](
	service func(grpc.ClientConnInterface) S, method func(S, context.Context, Q, ...grpc.CallOption) (A, error), req Q,
) attempt[A] {
	return func(ctx context.Context, conn grpc.ClientConnInterface) (A, error) {
		return method(service(conn), ctx, req)
	}
}

// attempts is the history of a call.
type attempts struct {
	client           *Client
	call             call
	count            int
	unrecognized     int
	abandoned        atomic.Int64 // count of the last attempt that ended because of another leader
	failed           time.Time    // when the first attempt failed
	limit            time.Duration
	address          string // of the last attempt
	connected        bool   // an attempt reached a server
	unknown          bool   // an attempt may have been applied
	renewed          bool   // issued has been set to a newer number
	refusal          *musterv1.Refusal
	last             error
	pause, longPause delay
}

// do sends a request until a server answers it or refuses it for good, or the context ends.
func do[A any](ctx context.Context, c *Client, call call, send attempt[A]) (A, error) {
	a := &attempts{
		client: c, call: call, limit: firstAttempt,
		pause:     delay{first: firstPause, longest: longestPause},
		longPause: delay{first: firstLongPause, longest: longestLongPause},
	}
	if call.slow {
		a.limit = longestAttempt
	}
	ctx, cancel := c.untilClosed(ctx)
	defer cancel()
	for {
		a.count++
		if leader := c.leader.address(); leader != "" {
			a.address = leader
		} else {
			a.address = c.servers.next(a.address)
		}
		answer, err := try(ctx, a, send)
		if err == nil {
			c.leader.setSuspect(a.address, false)
			if numbered, ok := any(answer).(interface{ GetNumber() uint64 }); ok {
				c.observeNumber(numbered.GetNumber())
			}
			return answer, nil
		}
		if call.onFailure != nil {
			call.onFailure(err)
		}
		if err := a.afterFailure(ctx, err); err != nil {
			var none A
			return none, err
		}
	}
}

func try[A any](ctx context.Context, a *attempts, send attempt[A]) (answer A, err error) {
	var blindWrite atomic.Bool
	if !a.call.unlimited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.limit)
		defer cancel()
		address, number, forwardsTo := a.address, int64(a.count), "" // the timer may fire during the next attempt
		if !a.call.once && !a.call.slow {
			forwardsTo = a.client.leader.newest().GetAddress()
		}
		hangs := time.AfterFunc(firstHang, func() {
			if a.client.awaitOtherLeader(ctx, address, forwardsTo, &blindWrite) {
				a.abandoned.Store(number)
				cancel()
			}
		})
		defer hangs.Stop()
	}
	conn, err := a.client.servers.connect(ctx, a.address)
	if err != nil {
		return answer, err
	}
	a.connected = true
	blindWrite.Store(!a.call.read && a.client.leader.newest() == nil)
	answer, err = send(ctx, conn)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		a.limit = min(2*a.limit, longestAttempt)
	}
	return answer, err
}

// afterFailure returns nil when the next attempt is due, or the error of the call.
func (a *attempts) afterFailure(ctx context.Context, err error) error {
	refusal := rpcstatus.Refusal(err)
	if refusal != nil || ctx.Err() == nil || a.last == nil {
		// If the context has cut an attempt short, the one before it shows why the call failed.
		a.last, a.refusal = err, refusal
	}
	if a.failed.IsZero() {
		a.failed = time.Now()
	}
	sent := !errors.Is(err, errNotConnected)
	unknown := sent && rpcstatus.OutcomeUnknown(err) && !a.call.read
	newLeader := a.client.learn(refusal) || a.abandoned.Load() == int64(a.count)
	reason := refusal.GetReason()
	rejection := a.client.servers.rejection()
	last, isLast := errors.AsType[*final](err)

	switch {
	case rejection != nil:
		a.last = rejection
		a.connected = true
		a.count = 1
		a.unknown = a.unknown || unknown
		return a.error(nil)
	case isLast:
		a.last = last.err
		a.unknown = a.unknown || last.unknown
		return a.error(nil)
	case ctx.Err() != nil:
		a.unknown = a.unknown || unknown
		return a.error(contextError(ctx))
	case a.mayRenew(refusal):
		*a.call.issued = refusal.GetNumber()
		if !a.renewed { // only the first renewal skips the pause below
			a.renewed = true
			return nil
		}
	case reason == musterv1.Reason_REASON_REQUEST_TOO_OLD:
		return a.error(nil)
	case sent && Unrecognized(err) && a.unrecognized < maxUnrecognized:
		a.unrecognized++
		a.client.identity.doubtUnixLogin(err)
		a.client.leader.setSuspect(a.address, true)
		return a.wait(ctx, a.pause.take())
	case sent && !rpcstatus.Transient(err),
		reason == musterv1.Reason_REASON_UNKNOWN_CALLER,
		reason == musterv1.Reason_REASON_NOT_ALLOWED,
		reason == musterv1.Reason_REASON_UNSUPPORTED:
		earlierUnknown := a.unknown && !coversEarlierAttempts(reason)
		a.unknown = unknown || earlierUnknown
		return a.error(nil)
	case unknown && a.call.once:
		a.unknown = true
		return a.error(nil)
	}
	a.unknown = a.unknown || unknown
	if refusal.GetDetail().GetCode() == musterv1.Detail_CODE_NEVER_KNOWN {
		a.client.leader.setSuspect(a.address, true) // the other servers may still have the data
	}
	return a.awaitRetry(ctx, reason, newLeader)
}

// mayRenew reports whether a refusal shows that no attempt was applied, and has a newer number. The
// request can then be sent as a new one.
func (a *attempts) mayRenew(refusal *musterv1.Refusal) bool {
	if a.call.issued == nil || refusal.GetNumber() <= *a.call.issued {
		return false
	}
	switch refusal.GetReason() {
	case musterv1.Reason_REASON_REQUEST_TOO_OLD:
		return !a.unknown
	case musterv1.Reason_REASON_STALE:
		return !a.call.staleIsFinal
	}
	return false
}

// awaitRetry waits until the next attempt is due. It returns the error of the call if the context
// ends.
func (a *attempts) awaitRetry(ctx context.Context, reason musterv1.Reason, newLeader bool) error {
	switch reason {
	case musterv1.Reason_REASON_FULL, musterv1.Reason_REASON_DISK,
		musterv1.Reason_REASON_RESTORING, musterv1.Reason_REASON_NOT_SERVING:
		return a.wait(ctx, a.longPause.take())
	}
	if newLeader {
		return nil
	}
	if reason == musterv1.Reason_REASON_STALE || reason == musterv1.Reason_REASON_REQUEST_TOO_OLD {
		return a.wait(ctx, a.pause.take())
	}
	a.client.leader.setSuspect(a.address, true)
	electing := reason == musterv1.Reason_REASON_NO_LEADER || reason == musterv1.Reason_REASON_NOT_LEADER
	return a.awaitLeader(ctx, electing)
}

// coversEarlierAttempts reports whether a final refusal shows that no attempt was applied. A server
// can give the reasons below in place of the remembered answer. For example, the name of the world
// now belongs to another team, or a new secret has changed the request's ciphertext.
func coversEarlierAttempts(reason musterv1.Reason) bool {
	switch reason {
	case musterv1.Reason_REASON_UNSPECIFIED, musterv1.Reason_REASON_UNKNOWN_CALLER, musterv1.Reason_REASON_NOT_ALLOWED,
		musterv1.Reason_REASON_NOT_FOUND, musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_UNSUPPORTED,
		musterv1.Reason_REASON_REQUEST_ID_REUSED, musterv1.Reason_REASON_INTERNAL:
		return false
	}
	return true
}

// awaitLeader polls for a leader until one is known or the next pause is over. Then any server is
// tried. electing means that the last server answered, but did not lead: it is no longer suspect
// when it reports that it leads.
func (a *attempts) awaitLeader(ctx context.Context, electing bool) error {
	due := time.Now().Add(a.pause.take())
	for a.client.leader.address() == "" {
		left := time.Until(due)
		if left <= 0 {
			return nil
		}
		// A quarter of the outage so far, so that polling adds at most that much to it.
		pause := jitter(min(max(firstPoll, time.Since(a.failed)/4), longestPause))
		if err := a.wait(ctx, min(left, pause)); err != nil {
			return err
		}
		if leader, confirmed := a.client.findLeaderShared(ctx, poll); electing && confirmed {
			a.client.leader.setSuspect(leader.GetAddress(), false)
		}
	}
	return nil
}

// wait pauses. It returns the error of the call if the context ends.
func (a *attempts) wait(ctx context.Context, pause time.Duration) error {
	if sleep(ctx, pause) != nil {
		return a.error(contextError(ctx))
	}
	return nil
}

// error returns the error of the call. late is the error of the context if that has ended.
func (a *attempts) error(late error) error {
	failed := &Error{Op: a.call.op, OutcomeUnknown: a.unknown, Refusal: a.refusal, Attempts: a.count}
	if !a.connected {
		failed.causes = append(failed.causes, ErrNoAnswer)
	}
	if late != nil {
		failed.causes = append(failed.causes, late)
	}
	failed.causes = append(failed.causes, a.last)
	return failed
}

// untilClosed returns a context that also ends with the client.
func (c *Client) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
