package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/launch"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// maxFollowedRanks is the number of ranks whose output the cluster can follow at once.
const maxFollowedRanks = 1024

// attend prints the output of a world until it has ended, and returns how it did.
func (c *cli) attend(cmd *cobra.Command, cluster *client.Cluster, created *musterv1.UpsertWorldResponse, ranks uint32) error {
	ctx, cancel := c.ifTimeoutGiven(cmd.Context(), cmd)
	defer cancel()
	cmd.SetContext(ctx)
	name := created.GetWorld()
	logs := &logsFlags{follow: true, patient: true, request: &musterv1.LogsRequest{World: name, Generation: created.GetGeneration()}}
	if ranks > maxFollowedRanks {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: showing only rank 0; 'muster logs %s/RANK' shows another one\n", name)
	}
	if ranks == 1 || ranks > maxFollowedRanks {
		logs.request.Rank = new(uint32(0))
	}
	var world *musterv1.WorldView
	err := logs.printRemote(c, cmd, cluster)
	if err == nil {
		world, err = cluster.WaitWorld(ctx, name, created.GetGeneration(), client.UntilEnded)
	}
	goesOn := fmt.Sprintf("world %s goes on: follow it with 'muster logs %[1]s -f', or stop it with 'muster world stop %[1]s'", name)
	switch signal := daemon.SignalOf(ctx); {
	case err == nil:
	case signal != 0:
		return &codedError{daemon.SignalExit + int(signal), fmt.Errorf("no longer waiting; %s", goesOn)}
	case ctx.Err() != nil:
		return timeoutError("--timeout has passed; " + goesOn)
	default:
		return fmt.Errorf("wait for world %s: %w", name, err)
	}
	if err := c.printer(cmd).Message(world, func(*render.Buffer) {}); err != nil {
		return err
	}
	if err := launch.Outcome(world); err != nil {
		return withJobCode(&worldError{name, err})
	}
	return nil
}

// worldError is how a world has ended. Its reason may quote a program.
type worldError struct {
	world string
	err   error
}

func (e *worldError) Error() string {
	return fmt.Sprintf("world %s: %s", e.world, render.OneLine(e.err.Error()))
}

func (e *worldError) Unwrap() error { return e.err }
