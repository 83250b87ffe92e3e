package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/bench/load"
	"muster/cmd/bench/members"
)

const durationUsage = "duration of the measurement"

func newBench(c *cli) *cobra.Command {
	return group("bench", "Measure a cluster", newBenchJoins(c), newBenchReports(c), newBenchFailover(c))
}

// benchCluster measures the cluster that the flags name and prints the result.
func (c *cli) benchCluster(cmd *cobra.Command, callers load.Callers, operations string,
	measure func(*members.Client, context.Context, load.Callers) (load.Result, error),
) (err error) {
	if callers.Number < 1 || callers.Duration < time.Millisecond {
		return usagef("%d callers for %v: give at least 1, and a duration such as 10s", callers.Number, callers.Duration)
	}
	muster, err := c.newClient(c.access)
	if err != nil {
		return err
	}
	defer muster.Close()
	cfg := c.access
	cfg.Servers = muster.Servers()
	m, err := members.Dial(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	callers.Progress = cmd.ErrOrStderr()
	result, err := measure(m, cmd.Context(), callers)
	if err := errors.Join(err, m.Close()); err != nil {
		return err
	}
	return c.printer(cmd).value(result, func(t *textBuffer) {
		t.line("%.0f %s per second: %d in %.1f s\nlatency: p50 %.1f ms, p99 %.1f ms, max %.1f ms\n%s", result.PerSecond, operations,
			result.Operations, result.Seconds, result.P50, result.P99, result.Max, strings.TrimRight(load.Histogram(result.Samples), "\n"))
	})
}
