package jobs

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldDump(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "dump WORLD[/RANK]",
		Short: "Show what the programs of a world are doing",
		Long: `Show the processes of running ranks, with their states, CPU time, open files and stack traces, and when
each rank last wrote output. Python stacks require py-spy on the host, or --watch-collectives. Kernel
stacks require an agent with CAP_SYS_ADMIN. If a stack is unavailable, the dump says why.

Ranks with identical stacks are grouped. The smallest group comes first, because it is often the one
that blocks the others.` +
			worldsHelp,
		Example: "  muster world dump train/1",
		Args:    base.ExactArgs("a world or WORLD/RANK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, rank, err := lookup.ParseTarget(args[0])
			if err != nil {
				return err
			}
			return worldCommand[*musterv1.DumpResponse]{
				call: func(ctx context.Context, cluster *client.Cluster, world string) (*musterv1.DumpResponse, error) {
					return cluster.Dump(ctx, &musterv1.DumpRequest{World: world, Rank: rank})
				},
				write:         func(t *render.Buffer, _ string, dump *musterv1.DumpResponse) { render.DumpText(t, dump) },
				title:         "World %s:\n",
				worlds:        startedWorlds,
				needsOneWorld: rank != nil,
			}.run(c, cmd, name)
		},
	}
}
