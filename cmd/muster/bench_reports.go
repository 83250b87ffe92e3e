package main

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/bench/load"
	"muster/cmd/bench/members"
)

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
