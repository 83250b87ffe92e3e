package jobs

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldSignal(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "signal WORLD|WORLD/RANK SIGNAL",
		Short: "Send a signal to the programs of a world",
		Long: `Send a signal to all ranks of a world, or to one rank. Only ranks that a host started receive it.
Each program receives the signal at most once. If some programs do not receive it, the command lists
their ranks and fails.` + worldsHelp,
		Example: `  muster world signal train USR1
  muster world signal train/3 USR2`,
		Args: base.ExactArgs("one world or world/rank", "a signal"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, rank, err := lookup.ParseTarget(args[0])
			if err != nil {
				return err
			}
			signal := specflags.ParseSignal(args[1])
			if signal == 0 {
				return parse.Usagef("%q: give the name of a signal, such as USR1", args[1])
			}
			return worldCommand[*musterv1.SignalResponse]{
				call: func(ctx context.Context, cluster *client.Cluster, world string) (*musterv1.SignalResponse, error) {
					req := &musterv1.SignalRequest{World: world, Signal: uint32(signal)}
					if rank != nil {
						req.OneRank, req.Rank = true, *rank
					}
					return cluster.Signal(ctx, req)
				},
				write: func(t *render.Buffer, _ string, answer *musterv1.SignalResponse) {
					running := render.Plural(answer.GetRunning()-answer.GetUnstarted(), "running rank")
					t.Line("Sent %s to %d of %s.", signal.Name(), answer.GetDelivered(), running)
				},
				title:         "%s: ",
				check:         checkDelivered,
				worlds:        startedWorlds,
				needsOneWorld: rank != nil,
			}.run(c, cmd, name)
		},
	}
}

// checkDelivered returns an error that names the ranks that have not received a signal.
func checkDelivered(answer *musterv1.SignalResponse) error {
	missed := answer.GetRunning() - answer.GetDelivered()
	if missed == 0 {
		return nil
	}
	ranks := id.FormatRuns(id.AppendRuns(nil, answer.GetMissed())) // folds adjacent ranks into ranges
	if more := int(missed) - len(answer.GetMissed()); more > 0 {
		ranks += fmt.Sprintf(" and %d more", more)
	}
	const unanswered = "their hosts did not answer, or the programs had just ended"
	switch unstarted := answer.GetUnstarted(); unstarted {
	case 0:
		return fmt.Errorf("not sent to ranks %s: %s", ranks, unanswered)
	case missed:
		return fmt.Errorf("not sent to ranks %s: they have not started yet; 'muster explain' shows what they are waiting for", ranks)
	default:
		return fmt.Errorf("not sent to ranks %s: %d had not started yet; for the others, %s", ranks, unstarted, unanswered)
	}
}
