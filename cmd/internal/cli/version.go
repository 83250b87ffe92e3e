package cli

import (
	"runtime"

	"github.com/spf13/cobra"

	"muster/cmd/internal/render"
)

// version is the name of this build. Main sets it.
var version = "dev"

func newVersion(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Example: `  muster version
  muster version -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.printer(cmd).Value(map[string]string{"version": version, "go": runtime.Version()}, func(t *render.Buffer) {
				t.Line("muster %s (%s)", version, runtime.Version())
			})
		},
	}
}
