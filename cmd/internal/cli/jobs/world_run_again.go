package jobs

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldRunAgain(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "run-again WORLD",
		Short: "Start an ended world again as it was",
		Long: `Start an ended world again, as a new generation. It has the program, the settings, the labels, the
secret variables and the team of the last one. The command does not wait for its ranks.`,
		Example: "  muster world run-again eval",
		Args:    base.OneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return base.Request(c, cmd, (*client.Cluster).RunAgain, args[0], func(t *render.Buffer, a *musterv1.UpsertWorldResponse) {
				t.Line("World %s runs again (generation %d).", args[0], a.GetGeneration())
				if a.GetNote() != "" {
					t.Line("It %s.", render.OneLine(a.GetNote()))
				}
			})
		},
	}
}
