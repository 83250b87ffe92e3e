package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
)

// soak loads a cluster fully, beside two processes that only compute. The leader must not change.
func soak(ctx context.Context, duration time.Duration) error {
	return onCluster(ctx, duration+5*time.Minute, nil, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
		for i := range 2 {
			if _, err := c.Group.Start(fmt.Sprint("busy-", i), exec.Command("sh", "-c", "while :; do :; done")); err != nil {
				return err
			}
		}
		before := c.Term(ctx)
		result, err := members.Reports(64, 64)(m, ctx, load.Callers{Number: 256, Duration: duration, Progress: os.Stderr})
		if elections := c.Term(ctx) - before; elections > 0 {
			return fmt.Errorf("%d elections under load: the election timeout is too short for this machine", elections)
		}
		if err != nil {
			return err
		}
		fmt.Printf("no election in %v at %.0f reports per second, p99 %.0f ms\n", duration, result.PerSecond, result.P99)
		return nil
	})
}
