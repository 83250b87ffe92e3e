package cli

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldHistory(c *cli) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "history WORLD",
		Short: "Show past events of a world, for each of its generations",
		Example: `  muster world history eval
  muster world history train -o json`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return request(c, cmd, (*client.Cluster).History, &musterv1.HistoryRequest{World: args[0], Stale: stale}, render.History)
		},
	}
	flagdef.Bool(cmd, &stale, "stale", false, staleUsage)
	return cmd
}
