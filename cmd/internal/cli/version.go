package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
)

// release is the version of this source tree, and the first row in reference/releases.md. The
// Makefile reads this constant.
const release = "v1.5.0-dev"

// version is the name of this build. Main sets it.
var version = release

// buildName appends the commit to a version number that ends in -dev, so that `muster cluster
// upgrade-check` can distinguish unreleased binaries. info may be nil.
func buildName(number string, info *debug.BuildInfo) string {
	if info == nil || !strings.HasSuffix(number, "-dev") {
		return number
	}
	var commit, dirty string
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			commit = fmt.Sprintf("+%.8s", s.Value)
		} else if s.Key == "vcs.modified" && s.Value == "true" {
			dirty = ".dirty"
		}
	}
	return number + commit + dirty
}

func newVersion(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Example: `  muster version
  muster version -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Printer(cmd).Value(map[string]string{"version": version, "go": runtime.Version()}, func(t *render.Buffer) {
				t.Line("muster %s (%s)", version, runtime.Version())
			})
		},
	}
}
