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
		Short: "Start an ended world again as it was",
		Long: `Start an ended world again, as a new generation. It has the program, the settings, the labels, the
secret variables and the team of the last one. The command does not wait for its ranks.

The name or the number of a job repeats that job, as 'muster again' does.`,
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
