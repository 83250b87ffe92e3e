package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldWait(c *cli) *cobra.Command {
	var until string
	var generation uint64
	cmd := &cobra.Command{
		Use:   "wait WORLD --for live|completed|ended",
		Short: "Wait until a world is live, completed or ended",
		Long: `Wait until a world is live (all ranks are healthy), completed (all ranks succeeded) or ended in any
way. '--for live' also works before the world exists; the other conditions need an existing world.
The name of a job waits for that job.

The command waits without a time limit unless --timeout is given. It exits with 1 if the condition
can no longer become true, and with 4 after --timeout.`,
		Example: `  muster world wait train --for live --timeout 10m
  muster world wait train --for ended --generation 7`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			condition, err := parse.Until(until)
			if err != nil {
				return err
			}
			return c.wait(cmd, func(ctx, first context.Context, cluster *client.Cluster) error {
				view, err := cluster.View(first, &musterv1.ViewRequest{Worlds: args, IncludeEnded: true, OmitProcs: true, PageSize: 1})
				if err != nil {
					return err
				}
				if len(view.GetWorlds()) == 0 && findJob(first, cluster, &musterv1.JobsRequest{Job: args[0]}) != nil {
					return waitJob(ctx, c.printer(cmd), cluster, args[0], generation, condition)
				}
				world, err := cluster.WaitWorld(ctx, args[0], generation, condition)
				return waited(ctx, c.printer(cmd), cluster, world, condition, err)
			})
		},
	}
	flagdef.Choice(cmd, &until, "for", "", "condition to wait for: live, completed or ended (required)")
	flagdef.Uint64(cmd, &generation, "generation", 0,
		"generation to wait for, as 'world create' prints it (default: the newest, even if the world is replaced)")
	return cmd
}

// waited prints the result of a wait, or returns why it failed.
func waited(ctx context.Context, p render.Printer, cluster *client.Cluster, world *musterv1.WorldView, until client.Until, err error) error {
	var missed *client.Missed
	switch {
	case errors.As(err, &missed):
		return errors.Join(p.Message(world, func(*render.Buffer) {}), errors.New(missedText(missed)))
	case errors.Is(err, context.DeadlineExceeded) && world != nil:
		return timeoutError(fmt.Sprintf("world %s is not %s yet: it is %s: %s; see 'muster explain %s'",
			world.GetWorld(), until, render.StatusText(world), render.OneLine(world.GetCondition().GetReason()), world.GetWorld()))
	case err != nil:
		return err
	}
	err = p.Message(world, func(t *render.Buffer) {
		why := "."
		if reason := world.GetCondition().GetReason(); render.HasEnded(world) && reason != "" {
			why = ": " + render.OneLine(reason)
		}
		t.Line("World %s is %s (generation %d)%s", world.GetWorld(), render.StatusText(world), world.GetGeneration(), why)
	})
	if err != nil || p.JSON || until != client.UntilEnded || world.GetStop() == 0 {
		return err
	}
	stop, err := cluster.ViewStop(ctx, world.GetStop())
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // deleted since
	}
	return errors.Join(err, p.Text(func(t *render.Buffer) { render.OutcomeTable(t, stop) }))
}

// missedText returns how a world ended instead.
func missedText(missed *client.Missed) string {
	world := missed.World
	text := fmt.Sprintf("world %s (generation %d) will not be %s: it is %s", world.GetWorld(), world.GetGeneration(), missed.Until, render.StatusText(world))
	if reason := world.GetCondition().GetReason(); reason != "" {
		text += ": " + render.OneLine(reason)
	}
	if cause := world.GetFirstCause(); cause != nil {
		if sentence := render.CauseSentence(cause); !strings.Contains(text, sentence) {
			text += "\nfirst cause: " + sentence
		}
		text += "\n" + render.LastLines(cause.GetExit())
	}
	return strings.TrimRight(text, "\n")
}

// timeoutError is a context.DeadlineExceeded with its own text.
type timeoutError string

func (e timeoutError) Error() string { return string(e) }

func (timeoutError) Unwrap() error { return context.DeadlineExceeded }
