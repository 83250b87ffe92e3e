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
const release = "v1.7.0-dev"

// version is the name of this build. Main sets it.
var version = release

// buildName appends the commit to a version number that ends in -dev, so that `muster cluster
// upgrade-check` can distinguish unreleased binaries. info may be nil.
func buildName(number string, info *debug.BuildInfo) string {
	commit := commitOf(info)
	if commit == "" || !strings.HasSuffix(number, "-dev") {
		return number
	}
	return number + "+" + commit
}

// commitOf returns the commit from which a binary was built, with ".dirty" if the tree had changes.
// It is empty if the build has no such record. info may be nil.
func commitOf(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	var commit, dirty string
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			commit = fmt.Sprintf("%.8s", s.Value)
		} else if s.Key == "vcs.modified" && s.Value == "true" {
			dirty = ".dirty"
		}
	}
	return commit + dirty
}

func newVersion(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary, and the commit from which it was built",
		Example: `  muster version
  muster version -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			info, _ := debug.ReadBuildInfo()
			facts := map[string]string{"version": version, "go": runtime.Version()}
			build := runtime.Version()
			if commit := commitOf(info); commit != "" {
				facts["commit"] = commit
				build += ", commit " + commit
			}
			return c.Printer(cmd).Value(facts, func(t *render.Buffer) { t.Line("muster %s (%s)", version, build) })
		},
	}
}
