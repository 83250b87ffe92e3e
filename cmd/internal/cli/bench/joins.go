package bench

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
)

func newBenchJoins(c *base.Globals) *cobra.Command {
	var callers load.Callers
	cmd := &cobra.Command{
		Use:   "joins",
		Short: "Measure how many members can join per second",
		Long: `Measure how many members can join per second. Each join is a separate request that a majority of the
nodes must store. The members join a new world, which is removed afterwards.`,
		Example: "  muster bench joins\n  muster bench joins --callers 1 --duration 1s",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return benchCluster(c, cmd, callers, "joins", (*members.Client).Joins)
		},
	}
	flagdef.Int(cmd, &callers.Number, "callers", 256, "number of concurrent requests")
	flagdef.Duration(cmd, &callers.Duration, "duration", 10*time.Second, durationUsage)
	return cmd
}
