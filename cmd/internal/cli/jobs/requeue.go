package jobs

import (
	"context"
	"errors"
	"os"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewRequeue(c *base.Globals) *cobra.Command {
	return &cobra.Command{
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
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				if len(args) == 0 {
					return requeue(ctx, c.Printer(cmd), cluster, ownWorld)
				}
				return requeueAll(ctx, c.Printer(cmd), cluster, args)
			})
		},
	}
}

// requeueAll requeues each job. It goes on after a refusal, but not after the end of ctx.
func requeueAll(ctx context.Context, p render.Printer, cluster *client.Cluster, args []string) error {
	var failures []error
	for _, arg := range args {
		name, err := lookup.CurrentName(ctx, cluster, arg)
		if err == nil {
			call := func() error { return requeue(ctx, p, cluster, name) }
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

// requeue requeues a job, task or replica by its full name, and prints the result.
func requeue(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error {
	answer, err := cluster.Restart(ctx, &musterv1.RestartRequest{World: name, All: true, Requeue: true})
	if err != nil {
		return err
	}
	result := struct {
		Name     string `json:"name"`
		Requeued bool   `json:"requeued"`
	}{name, answer.GetRanks() > 0}
	return p.Value(result, func(t *render.Buffer) {
		if result.Requeued {
			t.Line("Requeued %s.", name)
		} else {
			t.Line("Nothing to requeue: %s still waits.", name)
		}
	})
}
