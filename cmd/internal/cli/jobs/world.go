package jobs

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewWorld(c *base.Globals) *cobra.Command {
	return base.Group("world", "Create and manage worlds",
		newWorldCreate(c), newWorldList(c), newWorldGet(c), newWorldLabel(c), newWorldHistory(c), newWorldWait(c), newWorldRestart(c), newWorldRunAgain(c), newWorldUpdate(c), newWorldSignal(c), newWorldDump(c), newWorldStop(c), newWorldDelete(c))
}

func newWorldList(c *base.Globals) *cobra.Command {
	req := &musterv1.ViewRequest{OmitProcs: true}
	var statuses []string
	var order string
	var owners base.OwnerFlags
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List worlds",
		Example: "  muster world list --ended\n  muster world list --mine\n  muster world list --status failed --contains train --order newest",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmp.Or(parseListFlags(req, statuses, order), owners.Check()); err != nil {
				return err
			}
			list := func(cluster *client.Cluster, ctx context.Context, req *musterv1.ViewRequest) (_ *musterv1.ViewResponse, err error) {
				if req.Owner, err = owners.Resolve(ctx, cluster); err != nil {
					return nil, err
				}
				return cluster.ViewAll(ctx, req)
			}
			return base.Request(c, cmd, list, req, render.WorldTable)
		},
	}
	owners.Register(cmd)
	flagdef.Bool(cmd, &req.IncludeEnded, "ended", false, base.EndedUsage)
	flagdef.Choices(cmd, &statuses, "status", nil, "statuses of the worlds to list, such as unhealthy,failed (default: all)")
	flagdef.Text(cmd, &req.NameContains, "contains", "", "text that the names of the worlds must contain")
	flagdef.Choice(cmd, &order, "order", "name", "order of the worlds: name, newest or trouble")
	return cmd
}

// parseListFlags adds --status and --order to a request.
func parseListFlags(req *musterv1.ViewRequest, statuses []string, order string) (err error) {
	if req.Statuses, err = parse.Statuses(statuses); err != nil {
		return err
	}
	req.IncludeEnded = req.IncludeEnded || len(statuses) > 0
	req.Order = musterv1.ViewRequest_Order(musterv1.ViewRequest_Order_value["ORDER_"+strings.ToUpper(order)])
	if req.Order == musterv1.ViewRequest_ORDER_UNSPECIFIED && order != "name" {
		return parse.Usagef("--order %q: give name, newest or trouble", order)
	}
	return nil
}

func newWorldLabel(c *base.Globals) *cobra.Command {
	var revision uint64
	cmd := &cobra.Command{
		Use:   "label WORLD KEY=VALUE …",
		Short: "Add labels to a world",
		Long:  "Add labels to a world. The value of an existing label cannot be changed.",
		Example: `  muster world label train owner=ada
  muster world label train stage=2 --revision 4711`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := base.CheckWorlds(cmd, args[:1]); err != nil {
				return err
			}
			labels, err := parse.Labels("label", args[1:])
			if err != nil {
				return err
			}
			add := func(cluster *client.Cluster, ctx context.Context, name string) (*musterv1.UpsertWorldResponse, error) {
				_, world, err := lookup.World(ctx, cluster, name)
				if err != nil {
					return nil, err
				}
				if world.GetSpec() == nil {
					return nil, fmt.Errorf("world %s has not been created yet: label it with 'muster world create %s --label …'", name, name)
				}
				req := &musterv1.UpsertWorldRequest{Spec: world.GetSpec(), Labels: labels, LabelRevision: revision}
				if fsm.HasCiphertexts(req.Spec) || req.Spec.Private { // a view omits parts; other worlds need no new rules
					req.Spec, req.LabelsOnly = &musterv1.WorldSpec{World: name}, true
				}
				return cluster.UpsertWorld(ctx, req)
			}
			return base.Request(c, cmd, add, args[0], func(t *render.Buffer, a *musterv1.UpsertWorldResponse) {
				t.Line("Labels of world %s updated (revision %d).", args[0], a.GetLabelRevision())
			})
		},
	}
	flagdef.Uint64(cmd, &revision, "revision", 0,
		"label revision that the world must still have, as this command and 'world get' print it; 0 = any")
	return cmd
}

func newWorldDelete(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "delete WORLD",
		Short: "Delete an ended world with all its generations",
		Long: `Delete an ended world with all its generations. Ended worlds are also deleted by themselves after the
cluster's retention time.`,
		Example: "  muster world delete eval",
		Args:    base.OneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return base.Request(c, cmd, (*client.Cluster).DeleteWorld, &musterv1.DeleteWorldRequest{World: args[0]}, func(t *render.Buffer, a *musterv1.DeleteWorldResponse) {
				t.Line("World %s is deleted (%s).", args[0], render.Plural(a.GetGenerations(), "generation"))
			})
		},
	}
}
