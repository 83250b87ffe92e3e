package jobs

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldRunAgain(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "run-again WORLD",
		Short: "Rerun an ended world with the same settings",
		Long: `Rerun an ended world as a new generation. It keeps the program, settings, labels, secret variables
and team of the previous generation. The command does not wait for the ranks to start.

If you pass a job name or job number, the command resubmits that job, as 'muster again' does.`,
		Example: "  muster world run-again eval",
		Args:    oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return runWorldAgain(ctx, c, c.Printer(cmd), cluster, args[0])
			})
		},
	}
}

func runWorldAgain(ctx context.Context, c *base.Globals, p render.Printer, cluster *client.Cluster, arg string) error {
	name, err := lookup.CurrentName(ctx, cluster, arg)
	if err != nil {
		return err
	}
	var answer *musterv1.UpsertWorldResponse
	logins := specflags.FreshLogins(ctx, c, cluster, name)
	if len(logins) == 0 {
		answer, err = cluster.RunAgain(ctx, name)
	} else {
		req := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: name}, Again: true, ImageLogins: logins}
		answer, err = cluster.UpsertWorld(ctx, req)
	}
	if lookup.IsNotFound(err) {
		// No world has the name. If a job or task has it, proceed as `muster again` does.
		if _, findErr := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name}); findErr == nil {
			return runAgain(ctx, c, p, cluster, name)
		}
	}
	if err != nil {
		return err
	}
	return p.Message(answer, func(t *render.Buffer) {
		t.Line("World %s runs again (generation %d).", name, answer.GetGeneration())
		if answer.GetNote() != "" {
			t.Line("It %s.", render.OneLine(answer.GetNote()))
		}
	})
}
