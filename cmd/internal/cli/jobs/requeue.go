package jobs

import (
	"context"
	"errors"
	"os"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewRequeue(c *base.Globals) *cobra.Command {
	var holds bool
	cmd := &cobra.Command{
		Use:   "requeue [JOB …]",
		Short: "Stop jobs, and put them at the back of the queue",
		Long: `Stop jobs that were submitted with --requeue, and put them at the back of the queue with a fresh time
limit. A requeue does not count as a failure or as a restart. A job that is still waiting keeps its
position in the queue.

If you specify a task, only that task is requeued. If you specify an array, all of its running tasks are
requeued. If you specify a replica, all roles of its job are requeued.

Inside a job, the command defaults to the current job or task, and does not require a login.`,
		Example: "  muster requeue train\n  muster requeue 43 sweep-42-7",
		Args:    func(_ *cobra.Command, args []string) error { return lookup.CheckJobs(args, false) },
		RunE: func(cmd *cobra.Command, args []string) error {
			ownWorld := os.Getenv("MUSTER_WORLD")
			if len(args) == 0 && ownWorld == "" {
				return parse.Usagef("give a job: only a command inside a job can omit it")
			}
			var hold *musterv1.Hold
			if holds {
				hold = &musterv1.Hold{}
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				if len(args) == 0 {
					return requeue(ctx, c.Printer(cmd), cluster, ownWorld, hold)
				}
				return requeueAll(ctx, c.Printer(cmd), cluster, args, hold)
			})
		},
	}
	flagdef.Bool(cmd, &holds, "hold", false, "keep the jobs out of the queue until you run 'muster release'")
	return cmd
}

// requeueAll requeues each job. It goes on after a refusal, but not after the end of ctx.
func requeueAll(ctx context.Context, p render.Printer, cluster *client.Cluster, args []string, hold *musterv1.Hold) error {
	var failures []error
	for _, arg := range args {
		name, err := lookup.CurrentName(ctx, cluster, arg)
		if err == nil {
			call := func() error { return requeue(ctx, p, cluster, name, hold) }
			// OrAbsent explains a known name without a world, or retries if the world has just appeared.
			err = lookup.OrAbsent(ctx, cluster, call(), name, anyGeneration, call)
		}
		failures = append(failures, err)
		if err != nil && ctx.Err() != nil {
			break
		}
	}
	return errors.Join(failures...)
}

// requeue requeues a job, task or replica by its full name, and prints the result. hold may be nil.
func requeue(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, hold *musterv1.Hold) error {
	answer, err := cluster.Restart(ctx, &musterv1.RestartRequest{World: name, All: true, Requeue: true, Hold: hold})
	if err != nil {
		return err
	}
	result := struct {
		Name     string `json:"name"`
		Requeued bool   `json:"requeued"`
	}{name, answer.GetRanks() > 0}
	return p.Value(result, func(t *render.Buffer) {
		switch {
		case result.Requeued && hold != nil:
			t.Line("Requeued and held %s.", name)
		case result.Requeued:
			t.Line("Requeued %s.", name)
		case hold != nil:
			t.Line("Held %s, which was still waiting.", name)
		default:
			t.Line("Nothing to requeue: %s still waits.", name)
		}
	})
}
