package cli

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newExplain(c *cli) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "explain WORLD | WORLD/RANK",
		Short: "Explain the status of a world or proc, and what happens next",
		Example: `  muster explain train
  muster explain train/3 -o json`,
		Args: exactArgs("one world, or world/rank"),
		RunE: func(cmd *cobra.Command, args []string) error {
			world, rank, err := parse.WorldOrProc(args[0])
			if err != nil {
				return err
			}
			req := &musterv1.ExplainRequest{World: world, OneRank: rank != nil, Stale: stale}
			if rank != nil {
				req.Rank = *rank
			}
			return request(c, cmd, (*client.Cluster).Explain, req, func(t *render.Buffer, a *musterv1.ExplainResponse) { render.Explanation(t, req, a) })
		},
	}
	cmd.Flags().BoolVar(&stale, "stale", false, staleUsage)
	return cmd
}
