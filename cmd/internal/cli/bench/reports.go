package bench

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
)

// maxReportMessages limits the concurrent messages of a session. Each message needs its own world.
const maxReportMessages = 256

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
			perMessage, _ := cmd.Flags().GetInt("per-message") // cli/renamed.go defines this hidden flag.
			perMessage = cmp.Or(perMessage, procs)
			if perMessage < 0 || (procs-1)/perMessage >= maxReportMessages {
				return parse.Usagef("--per-message %d: give 0 for all, "+
					"or enough to fit %d procs in %d messages", perMessage, procs, maxReportMessages)
			}
			return benchCluster(c, cmd, callers, "reports", members.Reports(procs, perMessage))
		},
	}
	flagdef.Int(cmd, &callers.Number, "sessions", 256, "number of concurrent sessions")
	flagdef.Int(cmd, &procs, "procs", 64,
		"number of members per session (not the total, as it is in 'muster world create')")
	flagdef.Duration(cmd, &callers.Duration, "duration", 10*time.Second, durationUsage)
	return cmd
}
