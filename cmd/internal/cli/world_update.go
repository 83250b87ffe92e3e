package cli

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldUpdate(c *cli) *cobra.Command {
	var program programFlags
	cmd := &cobra.Command{
		Use:   "update WORLD -- PROGRAM ARGS…",
		Short: "Replace the program of a world",
		Long: `Replace the program of a world. All ranks are asked to end, and start again with the new program on
the same hosts. The new program gets all restarts that the world allows.`,
		Example: "  muster world update sweep -- sleep 2000",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 {
				return parse.Usagef("give one world, and its new program after --")
			}
			exec, err := program.exec(cmd, args[1:])
			if err != nil {
				return err
			}
			req := &musterv1.RestartRequest{World: args[0], All: true, Exec: exec}
			return request(c, cmd, (*client.Cluster).Restart, req, func(t *render.Buffer, a *musterv1.RestartResponse) {
				t.Line("World %s has a new program. Restarting %s.", args[0], render.Plural(a.GetRanks(), "rank"))
			})
		},
	}
	program.register(cmd.Flags())
	return cmd
}
