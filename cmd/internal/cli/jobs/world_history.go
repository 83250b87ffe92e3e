package jobs

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldHistory(c *base.Globals) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "history WORLD",
		Short: "Show past events of a world, for each of its generations",
		Long:  "Show past events of a world, for each of its generations." + worldsHelp,
		Example: `  muster world history eval
  muster world history train -o json`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return worldCommand[*musterv1.HistoryResponse]{
				call: func(ctx context.Context, cluster *client.Cluster, world string) (*musterv1.HistoryResponse, error) {
					return cluster.History(ctx, &musterv1.HistoryRequest{World: world, Stale: stale})
				},
				write: func(t *render.Buffer, _ string, history *musterv1.HistoryResponse) { render.History(t, history) },
				title: "World %s:\n",
				worlds: func(ctx context.Context, cluster *client.Cluster, job *musterv1.JobView) ([]string, error) {
					return lookup.KeptWorlds(ctx, cluster, job, stale) // both living and ended worlds
				},
				stale:     stale,
				onlyReads: true,
			}.run(c, cmd, args[0])
		},
	}
	flagdef.Bool(cmd, &stale, "stale", false, base.StaleUsage)
	return cmd
}
