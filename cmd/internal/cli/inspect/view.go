package inspect

import (
	"context"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewView(c *base.Globals) *cobra.Command {
	req := &musterv1.ViewRequest{}
	var worldLabels, procLabels []string
	cmd := &cobra.Command{
		Use:   "view",
		Short: "Show worlds with all their procs",
		Long: `Show worlds with all their procs.

Up to 2,000 worlds and 10,000 procs are read as one consistent snapshot, whose state number is shown
on the first line. Any further results are read in pages, which may reflect a newer state.`,
		Example: "  muster view --world train --label team=vision",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			req.Worlds, err = lookup.ExpandRanges(req.Worlds)
			if err != nil {
				return err
			}
			if err := lookup.NamesOrNumbers(cmd, req.GetWorlds()); err != nil {
				return err
			}
			req.WorldLabels, err = parse.Labels("--label", worldLabels)
			if err != nil {
				return err
			}
			req.ProcLabels, err = parse.Labels("--proc-label", procLabels)
			if err != nil {
				return err
			}
			req.OmitEmpty = len(procLabels) > 0
			return base.Request(c, cmd, viewWorldsAndJobs, req, render.View)
		},
	}
	flagdef.Names(cmd, &req.Worlds, "world", nil, "world or job to show; may be repeated (default: all)")
	flagdef.Labels(cmd, &worldLabels, "label", nil, "label that worlds must have, as key=value; may be repeated")
	flagdef.Labels(cmd, &procLabels, "proc-label", nil, "label that procs must have, as key=value; may be repeated")
	flagdef.Bool(cmd, &req.IncludeEnded, "ended", false, base.EndedUsage)
	flagdef.Bool(cmd, &req.Stale, "stale", false, base.StaleUsage)
	return cmd
}

// viewWorldsAndJobs fetches the worlds that req selects. A job's name selects all the job's worlds.
func viewWorldsAndJobs(cluster *client.Cluster, ctx context.Context, req *musterv1.ViewRequest) (view *musterv1.ViewResponse, err error) {
	req.Worlds, err = lookup.FullNames(ctx, cluster, req.Worlds, req.Stale)
	if err != nil {
		return nil, err
	}
	view, err = cluster.ViewAll(ctx, req)
	if err != nil {
		return nil, err
	}
	isInView := func(world *musterv1.WorldView) bool { return slices.Contains(req.Worlds, world.GetWorld()) }
	for _, job := range lookup.JobsAmong(ctx, cluster, req.Worlds, view.GetWorlds(), req.Stale) {
		jobReq := proto.CloneOf(req)
		jobReq.Worlds = nil
		jobReq.Job = job.GetJob()
		more, err := cluster.ViewAll(ctx, jobReq)
		if err != nil {
			return nil, err
		}
		view.Worlds = append(view.Worlds, slices.DeleteFunc(more.Worlds, isInView)...)
	}
	return view, nil
}
