package jobs

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldHistory(c *base.Globals) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "history WORLD",
		Short: "Show past events of a world, for each of its generations",
		Example: `  muster world history eval
  muster world history train -o json`,
		Args: base.OneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return base.Request(c, cmd, (*client.Cluster).History, &musterv1.HistoryRequest{World: args[0], Stale: stale}, render.History)
		},
	}
	flagdef.Bool(cmd, &stale, "stale", false, base.StaleUsage)
	return cmd
}
