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

func newBenchJoins(c *cli) *cobra.Command {
	var callers load.Callers
	cmd := &cobra.Command{
		Use:   "joins",
		Short: "Measure how many members can join per second",
		Long: `Measure how many members can join per second. Each join is a separate request,
which a majority of the nodes stores. The members join a new world, which is removed afterwards.`,
		Example: "  muster bench joins\n  muster bench joins --callers 1 --duration 1s",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.benchCluster(cmd, callers, "joins", (*members.Client).Joins)
		},
	}
	cmd.Flags().IntVar(&callers.Number, "callers", 256, "number of concurrent requests")
	cmd.Flags().DurationVar(&callers.Duration, "duration", 10*time.Second, durationUsage)
	return cmd
}

func newBenchReports(c *cli) *cobra.Command {
	var callers load.Callers
	var procs int
	cmd := &cobra.Command{
		Use:   "reports",
		Short: "Measure how many heartbeats a cluster takes per second",
		Long: `Measure how many heartbeats a cluster takes per second. Each session reports that its
members are alive, waits until a majority of the nodes has logged the report, and reports again. The
members join a new world, which is removed afterwards.`,
		Example: "  muster bench reports\n  muster bench reports --sessions 10 --duration 1s",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if procs < 1 {
				return usagef("--procs %d: give at least 1", procs)
			}
			return c.benchCluster(cmd, callers, "reports", members.Reports(procs, procs))
		},
	}
	cmd.Flags().IntVar(&callers.Number, "sessions", 256, "number of concurrent sessions")
	cmd.Flags().IntVar(&procs, "procs", 64, "number of members per session")
	cmd.Flags().DurationVar(&callers.Duration, "duration", 10*time.Second, durationUsage)
	return cmd
}
