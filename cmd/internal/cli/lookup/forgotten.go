package lookup

import (
	"context"
	"errors"
	"fmt"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// errEventsAreRead ends the watch of ExitCodeFromEvents. It is shown only if no event had the end.
var errEventsAreRead = errors.New("the cluster no longer knows how it ended; increase the retention or history setting")

// ExitCodeFromEvents returns the code of a job that the cluster has forgotten between two looks.
// Without retention and history, only its events tell how it has ended. As for sbatch, the code is
// the highest of its programs, or 1 after any other failure.
func ExitCodeFromEvents(ctx context.Context, cluster *client.Cluster, name string, generation uint64) (int, error) {
	now, err := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: name})
	if err != nil {
		return 0, fmt.Errorf("wait for job %d: %w", generation, err)
	}
	end := &endInEvents{generation: generation, codes: map[uint64]uint32{}}
	req := &musterv1.WatchRequest{Worlds: []string{name}, From: 1}
	for {
		err := cluster.Watch(ctx, req, func(answer *musterv1.WatchResponse) error {
			for _, e := range answer.Events {
				end.add(e)
			}
			if answer.Number >= now.Number {
				return errEventsAreRead
			}
			return nil
		})
		// These two errors name the number from which the cluster has events.
		compacted, isCompacted := errors.AsType[*client.Compacted](err)
		restored, isRestored := errors.AsType[*client.Restored](err)
		switch {
		case end.isKnown:
			return int(end.code), nil
		case isCompacted:
			req.From = compacted.Number
		case isRestored:
			req.From = restored.Epoch
		default:
			return 0, fmt.Errorf("wait for job %d: %w", generation, err)
		}
	}
}

// endInEvents finds the exit code of a job among the events of its name.
type endInEvents struct {
	generation uint64
	codes      map[uint64]uint32 // of the last failed rank, by the generation of its world
	highest    uint32            // among the worlds that have failed

	code    uint32
	isKnown bool
}

func (end *endInEvents) add(e *musterv1.Event) {
	if end.isKnown || e.Generation < end.generation { // it is about a later or an earlier job
		return
	}
	if e.Health == musterv1.Health_HEALTH_FAILED {
		end.codes[e.Generation] = e.Exit.GetCode()
	}
	if e.Status == musterv1.Status_STATUS_FAILED {
		end.highest = max(end.highest, end.codes[e.Generation], 1)
	}
	switch {
	case e.Generation != end.generation:
	case e.Status == musterv1.Status_STATUS_COMPLETED:
		end.code, end.isKnown = 0, true
	case e.Status == musterv1.Status_STATUS_STOPPED:
		end.code, end.isKnown = 1, true
	case e.Status == musterv1.Status_STATUS_FAILED:
		end.code, end.isKnown = end.highest, true
	}
}
