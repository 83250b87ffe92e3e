package jobs

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldCreate(c *base.Globals) *cobra.Command {
	f := &specflags.World{}
	cmd := &cobra.Command{
		Use:   "create WORLD (--procs N | --shape D,D,… | --open) [-- PROGRAM ARGS…]",
		Short: "Create a world",
		Long: `Create a world. If the world already exists with the same specification, nothing changes.

The hosts run the program that follows -- once for each rank. The ranks start together, as soon as
enough hosts have free capacity. Use 'muster queue' or 'muster explain' to see what the world is
waiting for. If you specify neither a program nor an image, you start the procs yourself, and they
join through the SDK.`,
		Example: `  muster world create train --procs 32 --procs-per-host 8 --env LR=0.1 --cwd /srv/train -- python3 train.py --epochs 3
  muster world create sturdy --procs 64 --restart all --max-restarts 5 --grace 2m -- python3 train.py
  muster world create supple --procs 16:64 --procs-per-host 8 --restart all -- python3 train.py
  muster world create tune --procs 16 --gpus 1 --memory 64G --time 4h --warn USR1@5m --preemptible -- python3 train.py
  muster world create grid --shape 2,3 --lease 3s --report-interval 500ms --label team=vision
  muster world create crowd --open`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 {
				args = args[:dash]
			}
			if len(args) > 1 {
				return parse.Usagef("give one world (got %d arguments); a program goes after --", len(args))
			}
			return base.OneWorld(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := f.Request(cmd, args[0], args[1:])
			if err != nil {
				return err
			}
			if specflags.HasImage(cmd) { // find the image's digest first, outside the request's --timeout
				pin := func(muster *client.Client) error {
					return specflags.PinImages(cmd.Context(), c, muster.Cluster(), req.Spec)
				}
				if err := c.WithClient(cmd, pin); err != nil {
					return err
				}
			}
			create := func(cluster *client.Cluster, ctx context.Context, req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
				specflags.WarnOfNewWorld(ctx, cmd, cluster, req.Spec)
				req.Submitter = base.AccountName()
				return cluster.UpsertWorld(ctx, req)
			}
			err = base.Request(c, cmd, create, req, func(t *render.Buffer, a *musterv1.UpsertWorldResponse) {
				outcome := "is created"
				if !a.GetChanged() {
					outcome = "exists already"
				}
				t.Line("World %s %s (generation %d).", args[0], outcome, a.GetGeneration())
				if a.GetNote() != "" {
					t.Line("It %s.", render.OneLine(a.GetNote()))
				}
			})
			if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_WORLD_ENDED {
				return fmt.Errorf("%w (--replace)", err)
			}
			return err
		},
	}
	f.Register(cmd)
	f.RegisterOpen(cmd)
	return cmd
}
