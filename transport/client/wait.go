package client

import (
	"context"
	"fmt"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Until is a condition of a world that WaitWorld waits for.
type Until int

const (
	// UntilLive waits until the world is Live. A Completed world counts, too, because a short
	// program may be Live only between two reads.
	UntilLive Until = iota + 1
	// UntilCompleted waits until all ranks have completed.
	UntilCompleted
	// UntilEnded waits until the world has ended in any way.
	UntilEnded
)

// String returns live, completed or ended, as on the command line.
func (u Until) String() string {
	switch u {
	case UntilLive:
		return "live"
	case UntilCompleted:
		return "completed"
	case UntilEnded:
		return "ended"
	}
	return fmt.Sprintf("Until(%d)", int(u))
}

// Missed is the error of WaitWorld when the condition can no longer hold.
type Missed struct {
	// Until is the condition.
	Until Until
	// World is the ended world without its procs. Its condition and first cause explain the end.
	World *musterv1.WorldView
}

// Error implements error.
func (e *Missed) Error() string {
	condition := e.World.GetCondition()
	text := fmt.Sprintf("job %s (generation %d) will not be %s: it has ended %s",
		e.World.GetWorld(), e.World.GetGeneration(), e.Until, condition.GetStatus())
	if condition.GetReason() != "" {
		text += ": " + condition.GetReason()
	}
	return text
}

// newWait returns the pauses between two reads of a waiting call.
func newWait() delay { return delay{first: 100 * time.Millisecond, longest: 500 * time.Millisecond} }

// WaitWorld reads a world until a condition holds. Generation 0 stands for the newest generation,
// also if the world is created again meanwhile. UntilLive with generation 0 may wait before the
// world is created. In all other cases the world must exist.
//
// It returns the world as read last, without its procs, or nil if it was never there. The error is
//   - nil if the condition holds,
//   - a *Missed if the condition can no longer hold,
//   - an *Error with REASON_NOT_FOUND if the world does not exist, or no longer does,
//   - an *Error with the error of ctx in its chain if ctx ended first.
func (c *Cluster) WaitWorld(ctx context.Context, world string, generation uint64, until Until) (*musterv1.WorldView, error) {
	pause := newWait()
	var last *musterv1.WorldView
	for reads := 0; ; reads++ {
		now, err := c.readWorld(ctx, world, generation)
		switch {
		case err != nil && reads > 0 && ctx.Err() != nil: // the context ended during a later read
			return last, waitError(notYet(world, last, until), err)
		case err != nil:
			return last, err
		case now.GetGeneration() < last.GetGeneration():
			return last, notFound("job %s (generation %d) is gone: it was deleted, or a state without it was restored",
				last.GetWorld(), last.GetGeneration())
		case now != nil:
			last = now
			if holds, possible := until.check(now); holds {
				return now, nil
			} else if !possible {
				return now, &Missed{Until: until, World: now}
			}
		case generation != 0:
			return nil, noSuchJob(world, fmt.Sprintf(" of generation %d: it was never created, or was deleted", generation))
		case until != UntilLive:
			return nil, noSuchJob(world, ": it was never created, or was deleted")
		}
		if pause.wait(ctx) != nil {
			return last, waitError(notYet(world, last, until), contextError(ctx))
		}
	}
}

// WaitStop reads a stop operation until it is complete. It returns the operation as read last, with
// all targets. If ctx ends first, the error is an *Error with the error of ctx in its chain.
func (c *Cluster) WaitStop(ctx context.Context, operation uint64) (*musterv1.ViewStopResponse, error) {
	pause := newWait()
	incomplete := fmt.Errorf("stop operation %d is not complete", operation)
	var last *musterv1.ViewStopResponse
	for {
		now, err := c.ViewStop(ctx, operation)
		if err != nil && last != nil && ctx.Err() != nil { // the context ended during a later read
			return last, waitError(incomplete, err)
		}
		if err != nil {
			return last, err
		}
		if last = now; now.GetDone() {
			return now, nil
		}
		if pause.wait(ctx) != nil {
			return last, waitError(incomplete, contextError(ctx))
		}
	}
}

// readWorld returns the given generation of a world, or the newest one. It is nil if there is none.
func (c *Cluster) readWorld(ctx context.Context, world string, generation uint64) (*musterv1.WorldView, error) {
	view, err := c.ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{world}, IncludeEnded: true, OmitProcs: true})
	if err != nil {
		return nil, err
	}
	var newest *musterv1.WorldView
	for _, w := range view.GetWorlds() {
		if (generation == 0 || w.GetGeneration() == generation) && w.GetGeneration() >= newest.GetGeneration() {
			newest = w
		}
	}
	return newest, nil
}

// check reports whether the condition holds and, if not, whether it still can.
func (u Until) check(world *musterv1.WorldView) (holds, possible bool) {
	status := world.GetCondition().GetStatus()
	completed := status == musterv1.Status_STATUS_COMPLETED
	ended := hasEnded(world)
	switch u {
	case UntilLive:
		holds = completed || status == musterv1.Status_STATUS_LIVE
	case UntilCompleted:
		holds = completed
	case UntilEnded:
		holds = ended
	}
	return holds, !ended
}

func hasEnded(world *musterv1.WorldView) bool {
	status := world.GetCondition().GetStatus()
	return status == musterv1.Status_STATUS_COMPLETED || status == musterv1.Status_STATUS_FAILED || status == musterv1.Status_STATUS_STOPPED
}

func waitError(causes ...error) error { return &Error{Op: "wait", causes: causes} }

// noSuchJob ends the wait for an unknown job. suffix continues the message after the name.
func noSuchJob(name, suffix string) error {
	refusal := &musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_FOUND, Message: "there is no job " + name + suffix,
		Detail: &musterv1.Detail{Code: musterv1.Detail_CODE_NO_SUCH_JOB, Args: []string{name}},
	}
	return &Error{Op: "wait", Refusal: refusal, causes: []error{rpcstatus.Error(refusal)}}
}

func notFound(format string, args ...any) error {
	err := rpcstatus.New(musterv1.Reason_REASON_NOT_FOUND, format, args...)
	return &Error{Op: "wait", Refusal: rpcstatus.Refusal(err), causes: []error{err}}
}

// notYet describes a world that does not fulfil the condition yet.
func notYet(world string, last *musterv1.WorldView, until Until) error {
	if last == nil {
		return fmt.Errorf("job %s is not %s: it has not been created", world, until)
	}
	condition := last.GetCondition()
	status := strings.ToLower(strings.TrimPrefix(condition.GetStatus().String(), "STATUS_"))
	return fmt.Errorf("job %s is not %s: it is %s (%s)", world, until, strings.ReplaceAll(status, "_", " "), condition.GetReason())
}
