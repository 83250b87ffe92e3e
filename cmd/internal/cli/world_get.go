package cli

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldGet(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "get WORLD",
		Short:   "Show the details of a world",
		Long:    "Show the details of a world. The name of a job shows that job.",
		Example: "  muster world get train",
		Args:    oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				err := printWorld(ctx, c.printer(cmd), cluster, args[0])
				if job := jobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: args[0]}); job != nil {
					return printJob(ctx, c.printer(cmd), cluster, job)
				}
				return err
			})
		},
	}
}

func printWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error {
	view, world, err := getWorld(ctx, cluster, name)
	if err != nil {
		return err
	}
	return p.Message(world, func(t *render.Buffer) { render.WorldDetails(t, view, world) })
}

// getWorld returns the newest generation of a world, ended or not, with the members that have some
// ranks, or else with all. The view contains only that world.
func getWorld(ctx context.Context, cluster *client.Cluster, name string, ranks ...uint32) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	_, head, err := newestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true})
	if err != nil {
		return nil, nil, err
	}
	req := &musterv1.ViewRequest{Worlds: []string{name}, Generation: head.GetGeneration(), Ranks: ranks, WithPlaces: len(ranks) == 0}
	return newestWorld(ctx, cluster, req)
}

// newestWorld is getWorld for a request that names one world.
func newestWorld(ctx context.Context, cluster *client.Cluster, req *musterv1.ViewRequest) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	view, err := cluster.ViewAll(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	var latest *musterv1.WorldView
	for _, world := range view.GetWorlds() {
		if latest == nil || world.GetGeneration() > latest.GetGeneration() {
			latest = world
		}
	}
	if latest == nil {
		return nil, nil, unknownWorld(req.Worlds[0])
	}
	view.Worlds = []*musterv1.WorldView{latest}
	return view, latest, nil
}
