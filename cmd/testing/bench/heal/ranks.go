package heal

import (
	"context"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"muster/cmd/internal/bench/local"
)

// patience limits the wait for ranks to run again.
const patience = time.Minute

// ranks are the programs of a job, by their ranks.
type ranks struct {
	*starts
	running []start
}

// await waits until every rank has started once more, and returns when the last one has. It fails
// if a rank runs twice.
func (r *ranks) await(ctx context.Context) (last time.Time, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("not within %v", patience))
	defer cancel()
	started := make([]bool, len(r.running))
	for missing := len(started); missing > 0; missing-- {
		select {
		case one := <-r.lines:
			before := r.running[one.rank]
			if started[one.rank] || before.pid != 0 && local.Runs(before.pid) {
				return last, fmt.Errorf("rank %d runs twice, as processes %d and %d", one.rank, before.pid, one.pid)
			}
			started[one.rank], r.running[one.rank], last = true, one, one.at
		case <-ctx.Done():
			return last, fmt.Errorf("wait for %d of %d ranks: %w", missing, len(started), context.Cause(ctx))
		}
	}
	return last, nil
}

// check returns an error if a rank has started once more than await has seen, or does not run.
func (r *ranks) check() error {
	select {
	case one := <-r.lines:
		return fmt.Errorf("rank %d was started again without need, as process %d", one.rank, one.pid)
	default:
	}
	for rank, one := range r.running {
		if !local.Runs(one.pid) {
			return fmt.Errorf("rank %d does not run", rank)
		}
	}
	return nil
}

// stopOne stops the program of a random rank.
func (r *ranks) stopOne() error {
	rank := rand.IntN(len(r.running))
	if err := syscall.Kill(r.running[rank].pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("stop rank %d: %w", rank, err)
	}
	return nil
}

// killOne kills the program of a random rank.
func (r *ranks) killOne() error {
	rank := rand.IntN(len(r.running))
	if err := syscall.Kill(r.running[rank].pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill rank %d: %w", rank, err)
	}
	return nil
}
