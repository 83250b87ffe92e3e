package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"muster/cmd/bench/cluster"
	"muster/cmd/bench/load"
	"muster/cmd/bench/members"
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

// measureStarts returns how long it takes from the creation of a world on an idle pool until the
// leader has received the reports that all its programs have started, on real agents.
func measureStarts(ctx context.Context, c *cluster.Cluster, m *members.Client, starts int) (took []time.Duration, err error) {
	for i := range startingAgents {
		name := fmt.Sprint("agent-", i)
		if _, err := c.Group.Start(name, exec.Command(c.Muster, "host", "--servers", c.Addresses[0], "--machine", name,
			"--slots", fmt.Sprint(procsPerAgent), "--state-dir", filepath.Join(c.Dir, name))); err != nil {
			return nil, err
		}
	}
	if err := c.Await(ctx, "idle agents", func(ctx context.Context) (bool, error) {
		pool, err := m.Cluster.Hosts(ctx, &musterv1.HostsRequest{})
		return len(pool.GetHosts()) == startingAgents, err
	}); err != nil {
		return nil, err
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
			return nil, err
		}
		world, start := fmt.Sprint("start-", i), time.Now()
		if err := createWorld(ctx, m.Cluster, world, startingAgents*procsPerAgent, procsPerAgent); err != nil {
			return nil, err
		}
		var last time.Time
		for range startingAgents * procsPerAgent {
			select {
			case last = <-started:
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
		}
		took = append(took, last.Sub(start))
		if _, err := m.Cluster.WaitWorld(ctx, world, 0, client.UntilEnded); err != nil {
			return nil, err
		}
	}
	return took, nil
}
