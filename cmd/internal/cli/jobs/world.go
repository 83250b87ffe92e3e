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
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewWorld(c *base.Globals) *cobra.Command {
	return base.Group("world", "Create and manage worlds",
		newWorldCreate(c), newWorldList(c), newWorldGet(c), newWorldLabel(c), newWorldHistory(c), newWorldWait(c),
		newWorldRestart(c), newWorldRunAgain(c), newWorldUpdate(c), newWorldSignal(c), newWorldDump(c),
		newWorldStop(c), newWorldDelete(c))
}

// oneWorld accepts a single name of a world or a job, or the number of a job.
func oneWorld(cmd *cobra.Command, args []string) error {
	return cmp.Or(base.ExactArgs("one world")(cmd, args), lookup.NamesOrNumbers(cmd, args))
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
				req.Owner, err = owners.Resolve(ctx, cluster)
				if err != nil {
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
	flagdef.Text(cmd, &req.NameContains, "contains", "", "substring that world names must contain")
	flagdef.Choice(cmd, &order, "order", "name", "sort order: name, newest or trouble")
	return cmd
}

// parseListFlags adds --status and --order to a request.
func parseListFlags(req *musterv1.ViewRequest, statuses []string, order string) (err error) {
	req.Statuses, err = parse.Statuses(statuses)
	if err != nil {
		return err
	}
	req.IncludeEnded = req.IncludeEnded || len(statuses) > 0
	req.Order = musterv1.ViewRequest_Order(musterv1.ViewRequest_Order_value["ORDER_"+strings.ToUpper(order)])
	if req.Order == musterv1.ViewRequest_ORDER_UNSPECIFIED && order != "name" {
		return parse.Usagef("--order %q: use name, newest or trouble", order)
	}
	return nil
}

func newWorldLabel(c *base.Globals) *cobra.Command {
	var revision uint64
	cmd := &cobra.Command{
		Use:   "label WORLD KEY=VALUE …",
		Short: "Add labels to a world",
		Long:  "Add labels to a world. The value of an existing label cannot be changed." + worldsHelp,
		Example: `  muster world label train owner=ada
  muster world label train stage=2 --revision 4711`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := lookup.NamesOrNumbers(cmd, args[:1]); err != nil {
				return err
			}
			labels, err := parse.Labels("label", args[1:])
			if err != nil {
				return err
			}
			add := func(ctx context.Context, cluster *client.Cluster, name string) (*musterv1.UpsertWorldResponse, error) {
				_, world, err := lookup.World(ctx, cluster, name)
				if err != nil {
					return nil, err
				}
				if world.GetSpec() == nil {
					return nil, fmt.Errorf("world %s has not been created yet: label it with 'muster world create %s --label …'", name, name)
				}
				req := &musterv1.UpsertWorldRequest{
					Spec: &musterv1.WorldSpec{World: name}, LabelsOnly: true, Labels: labels, LabelRevision: revision,
				}
				return cluster.UpsertWorld(ctx, req)
			}
			return worldCommand[*musterv1.UpsertWorldResponse]{
				call: add,
				write: func(t *render.Buffer, world string, a *musterv1.UpsertWorldResponse) {
					t.Line("Labels of world %s updated (revision %d).", world, a.GetLabelRevision())
				},
				worlds:        livingWorlds,
				needsOneWorld: revision != 0,
			}.run(c, cmd, args[0])
		},
	}
	flagdef.Uint64(cmd, &revision, "revision", 0,
		"label revision that the world must still have for the change to apply, as printed by this command and 'world get'; "+
			"0 accepts any revision")
	return cmd
}

func newWorldDelete(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "delete WORLD",
		Short: "Delete an ended world and all its generations",
		Long: `Delete an ended world and all its generations. Ended worlds are also deleted automatically after the
cluster's retention period. If you pass a job name or job number, the command deletes that job.`,
		Example: "  muster world delete eval",
		Args:    oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return deleteByName(c, cmd, args[0], deleteWorld, deleteJob)
		},
	}
}

// A deleter deletes the world or the job with a name, and prints the result.
type deleter func(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error

// deleteByName deletes a world or a job. It calls expected, and then other if the name is unknown.
func deleteByName(c *base.Globals, cmd *cobra.Command, arg string, expected, other deleter) error {
	return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		name, err := lookup.CurrentName(ctx, cluster, arg)
		if err != nil {
			return err
		}
		firstErr := expected(ctx, c.Printer(cmd), cluster, name)
		if !lookup.IsNotFound(firstErr) {
			return firstErr
		}
		if _, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name}); err != nil {
			return firstErr // the name is unknown
		}
		err = other(ctx, c.Printer(cmd), cluster, name)
		again := func() error { return deleteWorld(ctx, c.Printer(cmd), cluster, name) }
		// OrAbsent explains a known name without a world, or retries if the world has just appeared.
		return lookup.OrAbsent(ctx, cluster, err, name, anyGeneration, again)
	})
}

func deleteWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error {
	answer, err := cluster.DeleteWorld(ctx, &musterv1.DeleteWorldRequest{World: name})
	if err != nil {
		return err
	}
	return p.Message(answer, func(t *render.Buffer) {
		t.Line("World %s is deleted (%s).", name, render.Plural(answer.GetGenerations(), "generation"))
	})
}
