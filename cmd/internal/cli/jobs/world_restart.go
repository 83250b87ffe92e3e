package jobs

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldRestart(c *base.Globals) *cobra.Command {
	var ranks string
	var all bool
	cmd := &cobra.Command{
		Use:   "restart WORLD [--ranks R,R,… | --all]",
		Short: "Restart ranks of a world",
		Long: `Restart ranks of a world on the same hosts, or on other hosts if the original ones are lost. By
default, the command restarts all ranks that have failed, expired or been stopped.

Ranks that are still running are stopped first. The command does not wait for the restart.` + worldsHelp,
		Example: `  muster world restart eval
  muster world restart train --ranks 3,5-7
  muster world restart train --all`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			var selected []uint32
			if cmd.Flags().Changed("ranks") {
				if all {
					return parse.Usagef("--ranks and --all exclude each other")
				}
				var err error
				selected, err = parse.Ranks("--ranks", ranks)
				if err != nil {
					return err
				}
			}
			return worldCommand[*musterv1.RestartResponse]{
				call: func(ctx context.Context, cluster *client.Cluster, world string) (*musterv1.RestartResponse, error) {
					return cluster.Restart(ctx, &musterv1.RestartRequest{World: world, All: all, Ranks: selected})
				},
				write:         writeRestart,
				worlds:        startedWorlds,
				needsOneWorld: len(selected) > 0,
			}.run(c, cmd, args[0])
		},
	}
	flagdef.List(cmd, &ranks, "ranks", "", "ranks to restart, such as 3,5-7")
	flagdef.Bool(cmd, &all, "all", false, "restart all ranks, including running ones")
	return cmd
}

func writeRestart(t *render.Buffer, world string, answer *musterv1.RestartResponse) {
	if answer.GetRanks() == 0 {
		t.Line("Nothing to restart: no rank of world %s that runs on a host has failed, expired or been stopped.", world)
		t.Line("Add --all to restart the running ranks.")
		return
	}
	t.Line("Restarting %s of world %s.", render.Plural(answer.GetRanks(), "rank"), world)
}
