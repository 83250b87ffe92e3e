package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/fsm/id"
)

// staleUsage is the help of --stale, for commands that read.
const staleUsage = "read from any server without asking the leader; the answer may be outdated"

// exactArgs is cobra.ExactArgs with an error that names the missing arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != len(names) {
			return fmt.Errorf("give %s (got %d arguments)", strings.Join(names, " and "), len(args))
		}
		return nil
	}
}

// oneWorld accepts a single world name.
func oneWorld(cmd *cobra.Command, args []string) error {
	if err := exactArgs("one world")(cmd, args); err != nil {
		return err
	}
	return checkWorlds(cmd, args)
}

// checkWorlds accepts any number of valid world names.
func checkWorlds(_ *cobra.Command, names []string) error {
	for _, name := range names {
		if _, err := id.ParseWorldID(name); err != nil {
			return &parse.UsageError{Err: err}
		}
	}
	return nil
}
