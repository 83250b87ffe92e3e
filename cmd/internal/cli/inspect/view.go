package inspect

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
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

Up to 2,000 worlds and 10,000 procs are read as of one state number, which the first line shows. The
rest is read in pages that may be newer.`,
		Example: "  muster view --world train --label team=vision",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err := base.CheckWorlds(cmd, req.GetWorlds()); err != nil {
				return err
			}
			if req.WorldLabels, err = parse.Labels("--label", worldLabels); err != nil {
				return err
			}
			if req.ProcLabels, err = parse.Labels("--proc-label", procLabels); err != nil {
				return err
			}
			req.OmitEmpty = len(procLabels) > 0
			return base.Request(c, cmd, (*client.Cluster).ViewAll, req, render.View)
		},
	}
	flagdef.Names(cmd, &req.Worlds, "world", nil, "name of a world to show; may be repeated (default: all)")
	flagdef.Labels(cmd, &worldLabels, "label", nil, "label key=value that worlds must have; may be repeated")
	flagdef.Labels(cmd, &procLabels, "proc-label", nil, "label key=value that procs must have; may be repeated")
	flagdef.Bool(cmd, &req.IncludeEnded, "ended", false, base.EndedUsage)
	flagdef.Bool(cmd, &req.Stale, "stale", false, base.StaleUsage)
	return cmd
}
