package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/transport/client"
)

func newPs(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "ps WORLD | WORLD/RANK",
		Short: "List the procs of a world, or how they ended",
		Long: `List the procs of a world, or how they ended. For ranks that hosts run, MEMORY is what all processes of
the rank use now, without the page cache. PEAK is the most that they have used, and CPU is their processor
time. The numbers of a running rank are a few seconds old.`,
		Example: `  muster ps train
  muster ps train/0 -o json`,
		Args: exactArgs("one world, or world/rank"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, rank, err := parse.WorldOrProc(args[0])
			if err != nil {
				return err
			}
			var ranks []uint32
			if rank != nil {
				ranks = append(ranks, *rank)
			}
			return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				view, world, err := getWorld(ctx, cluster, name, ranks...)
				if err != nil {
					return err
				}
				if rank != nil && len(world.Procs) == 0 {
					return fmt.Errorf("%s[%d] %s; 'muster ps %s' lists the other procs", name, *rank, render.AbsenceText(world), name)
				}
				return c.printer(cmd).Message(view, func(t *render.Buffer) { render.ProcTable(t, view, world, rank == nil) })
			})
		},
	}
}
