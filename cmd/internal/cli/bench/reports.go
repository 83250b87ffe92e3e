package bench

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
)

func newBenchReports(c *base.Globals) *cobra.Command {
	var callers load.Callers
	var procs int
	cmd := &cobra.Command{
		Use:   "reports",
		Short: "Measure how many heartbeats a cluster can handle per second",
		Long: `Measure how many heartbeats a cluster can handle per second. Each session sends a heartbeat for its
members, waits until a majority of the nodes has logged it, and then sends the next one. The members
join a new world, which is removed afterwards.`,
		Example: "  muster bench reports\n  muster bench reports --sessions 10 --duration 1s",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if procs < 1 {
				return parse.Usagef("--procs %d: give at least 1", procs)
			}
			return benchCluster(c, cmd, callers, "reports", members.Reports(procs, procs))
		},
	}
	flagdef.Int(cmd, &callers.Number, "sessions", 256, "number of concurrent sessions")
	flagdef.Int(cmd, &procs, "procs", 64,
		"number of members per session (not the total, as it is in 'muster world create')")
	flagdef.Duration(cmd, &callers.Duration, "duration", 10*time.Second, durationUsage)
	return cmd
}
