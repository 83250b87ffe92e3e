package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	startingAgents = 8
	procsPerAgent  = 8
	// idleTime is how long the pool is idle before each world. Agents prepare for the next ranks one
	// or two seconds after the last ones have started.
	idleTime = 3 * time.Second
)

// startTimes count from the creation of a world whose ranks run `true`.
type startTimes struct {
	ran      []time.Duration // until the last program has exited, just after its first instruction
	reported []time.Duration // until the leader has the reports that all have started
}

// measureStarts starts worlds on an idle pool of real agents.
func measureStarts(ctx context.Context, c *cluster.Cluster, m *members.Client, starts int) (took startTimes, err error) {
	program, err := exec.LookPath("true")
	if err != nil {
		return took, err
	}
	if _, err := startAgents(ctx, c, startingAgents, c.Dir, "--slots", fmt.Sprint(procsPerAgent)); err != nil {
		return took, err
	}
	started := make(chan time.Time, startingAgents*procsPerAgent)
	watching, stop := context.WithCancel(ctx)
	defer stop()
	go func() { // it ends with an error when watching ends, or the benchmark waits until its limit
		_ = m.Cluster.Watch(watching, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_STARTED}}, func(r *musterv1.WatchResponse) error {
			for _, e := range r.GetEvents() {
				for range id.Ranks(e.GetRanks()) {
					started <- time.UnixMilli(e.GetWallMs() + 1)
				}
			}
			return nil
		})
	}()
	for i := range starts {
		if err := load.Sleep(ctx, idleTime); err != nil {
			return took, err
		}
		lastExit, err := rig.WatchExits(program)
		if err != nil {
			return took, err
		}
		start := time.Now()
		reported, err := runWorld(ctx, m.Cluster, fmt.Sprint("start-", i), started)
		took.ran, took.reported = append(took.ran, lastExit().Sub(start)), append(took.reported, reported.Sub(start))
		if err != nil {
			return took, err
		}
	}
	return took, nil
}

// runWorld waits for the end of a new world, and returns the time of its last start.
func runWorld(ctx context.Context, c *client.Cluster, world string, started <-chan time.Time) (last time.Time, err error) {
	if err := createWorld(ctx, c, world, startingAgents*procsPerAgent, procsPerAgent); err != nil {
		return last, err
	}
	for range startingAgents * procsPerAgent {
		select {
		case last = <-started:
		case <-ctx.Done():
			return last, context.Cause(ctx)
		}
	}
	_, err = c.WaitWorld(ctx, world, 0, client.UntilEnded)
	return last, err
}
