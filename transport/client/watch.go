package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Compacted is the error of a watch whose next events are no longer stored, because it started too
// late or was too slow.
type Compacted struct {
	// Number up to which events are missing. View the state again, and watch from this number.
	Number uint64
}

// Error implements error.
func (e *Compacted) Error() string {
	return fmt.Sprintf("some events up to %d are no longer stored: list again, and watch from %d", e.Number, e.Number)
}

// Restored is the error of a watch that met the restore of a state file.
type Restored struct {
	// Epoch is the first number of the restored state. View it, and watch from this number.
	Epoch uint64
}

// Error implements error.
func (e *Restored) Error() string {
	return fmt.Sprintf("the state was restored: list again, and watch from %d", e.Epoch)
}

// RanksOf decodes the ranks of an event, and returns them in ascending order. Event.Ranks is a
// compact encoding, in which the bytes [3 1] mean rank 3. If the event's role is ROLE_HOST, the
// result contains host numbers. [id.Ranks] decodes the same encoding in other messages.
func RanksOf(event *musterv1.Event) []uint32 {
	return slices.Collect(id.Ranks(event.GetRanks()))
}

// Watch calls each with every answer, about four times a second. Answers without events only show
// that the server is there. From 0 starts now. If a server fails, the watch continues at another
// one and neither misses nor repeats an event. [RanksOf] decodes the ranks of an event.
//
// Watch returns the error of each, a *Compacted, a *Restored, or an *Error if the request is
// refused or ctx ends.
func (c *Cluster) Watch(ctx context.Context, req *musterv1.WatchRequest, each func(*musterv1.WatchResponse) error) error {
	if refusal := checkText(req); refusal != nil {
		return &Error{Op: "watch", Refusal: refusal, causes: []error{rpcstatus.Error(refusal)}}
	}
	ctx, cancel := c.client.untilClosed(ctx)
	defer cancel()
	next := proto.CloneOf(req)
	pause := delay{first: firstPause, longest: longestPause}
	longPause := delay{first: firstLongPause, longest: longestLongPause}
	for address := ""; ; {
		address = c.client.servers.next(address)
		received, err := c.watch(ctx, address, next, each)
		var last *final
		if errors.As(err, &last) {
			return last.err
		}
		refusal := rpcstatus.Refusal(err)
		if refusal.GetReason() == musterv1.Reason_REASON_INVALID || Denied(err) || isUnsupported(err) {
			return &Error{Op: "watch", Refusal: refusal, causes: []error{err}}
		}
		c.client.identity.doubtUnixLogin(err)
		if err := c.client.servers.rejection(); err != nil {
			return &Error{Op: "watch", causes: []error{err}}
		}
		if received {
			pause.reset()
			longPause.reset()
		}
		wait := pause.wait
		if refusal.GetReason() == musterv1.Reason_REASON_FULL {
			wait = longPause.wait
		}
		if wait(ctx) != nil {
			return &Error{Op: "watch", causes: []error{contextError(ctx)}}
		}
	}
}

const (
	// maxSilence is how long a watch or a session may receive nothing. Servers send something every
	// 250 ms.
	maxSilence = 750 * time.Millisecond
	// maxStandstill is how long a watch stays with a server whose clock does not advance. The
	// server may be cut off from the leader.
	maxStandstill = 5 * time.Second
)

// watch reads one stream and advances next.From. It returns a *final if each or an answer ends it.
func (c *Cluster) watch(
	ctx context.Context, address string, next *musterv1.WatchRequest, each func(*musterv1.WatchResponse) error,
) (received bool, err error) {
	conn, err := c.client.servers.connect(ctx, address)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(maxSilence, cancel) // the check of the rules may wait for the server
	defer silence.Stop()
	stream, err := newSystem(conn).Watch(ctx, next)
	if err != nil {
		return false, err
	}
	silence.Reset(maxSilence)
	advanced, clock := time.Now(), int64(-1) // of the last change of the server's state
	for {
		answer, err := stream.Recv()
		if err != nil {
			return received, err
		}
		silence.Stop()
		received = true
		if err := checkContinuity(answer, address, next.From); err != nil {
			return true, err
		}
		if answer.GetNumber() > next.From || answer.GetClockNs() != clock {
			advanced, clock = time.Now(), answer.GetClockNs()
		} else if time.Since(advanced) > maxStandstill {
			return true, fmt.Errorf("the state of server %s does not advance", address)
		}
		next.From = answer.GetNumber()
		c.client.observeNumber(answer.GetNumber())
		if err := each(answer); err != nil {
			return true, &final{err: err}
		}
		silence.Reset(maxSilence)
	}
}

// checkContinuity returns an error unless an answer continues a watch from a number. The error is a
// *final unless the server only lags.
func checkContinuity(answer *musterv1.WatchResponse, address string, from uint64) error {
	switch {
	case answer.GetCompacted() != 0:
		return &final{err: &Compacted{Number: answer.GetCompacted()}}
	case answer.GetRestored() != 0:
		return &final{err: &Restored{Epoch: answer.GetRestored()}}
	case answer.GetNumber() < from:
		return fmt.Errorf("server %s is only at number %d of %d", address, answer.GetNumber(), from)
	}
	return nil
}
