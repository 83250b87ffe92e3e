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

func newWorldGet(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:     "get WORLD",
		Short:   "Show the details of a world",
		Long:    "Show the details of a world. If you pass the name of a job, the command shows that job.",
		Example: "  muster world get train",
		Args:    oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				name, err := lookup.CurrentName(ctx, cluster, args[0])
				if err != nil {
					return err
				}
				show := func() error { return printWorld(ctx, c.Printer(cmd), cluster, name) }
				err = show()
				// If no world has the name, an array or a job of roles may have it.
				if job := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: name}); job != nil {
					return printJob(ctx, c.Printer(cmd), cluster, job)
				}
				// If the name is still not found, OrAbsent explains a known job or task that has no world. It
				// calls show again if a task has got its world in the meantime.
				return lookup.OrAbsent(ctx, cluster, err, name, anyGeneration, show)
			})
		},
	}
}

// printWorld prints the newest generation of a world. For a task or a replica without a world,
// which Explain reports with generation 0, it prints the answer of Explain.
func printWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error {
	view, world, err := lookup.World(ctx, cluster, name)
	if lookup.IsNotFound(err) { // it may be a task or replica that has no world now
		req := &musterv1.ExplainRequest{World: name, OmitEvents: true}
		if part, err := cluster.Explain(ctx, req); err == nil && part.World.GetGeneration() == 0 {
			return p.Message(part.World, func(t *render.Buffer) { render.PartDetails(t, part) })
		}
	}
	if err != nil {
		return err
	}
	return p.Message(world, func(t *render.Buffer) { render.WorldDetails(t, view, world) })
}
