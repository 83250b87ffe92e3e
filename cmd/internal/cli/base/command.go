package base

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/fsm/id"
)

// StaleUsage is the help of --stale, for commands that read.
const StaleUsage = "read from any server without contacting the leader; the result may be out of date"

// ExactArgs is cobra.ExactArgs with an error that names the missing arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != len(names) {
			return fmt.Errorf("give %s (got %d arguments)", strings.Join(names, " and "), len(args))
		}
		return nil
	}
}

// OneWorld accepts a single world name.
func OneWorld(cmd *cobra.Command, args []string) error {
	if err := ExactArgs("one world")(cmd, args); err != nil {
		return err
	}
	return CheckWorlds(cmd, args)
}

// CheckWorlds accepts any number of valid world names.
func CheckWorlds(_ *cobra.Command, names []string) error {
	for _, name := range names {
		if _, err := id.ParseWorldID(name); err != nil {
			return &parse.UsageError{Err: err}
		}
	}
	return nil
}

// EndedUsage is the help of --ended.
const EndedUsage = "include worlds that have ended"

// Group returns a command that only has subcommands.
func Group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// DescribeDefault sets the words that the manual prints for a flag whose default depends on the
// machine. --help still prints the actual value.
func DescribeDefault(cmd *cobra.Command, name, words string) {
	_ = cmd.Flags().SetAnnotation(name, DefaultInWords, []string{words}) // the flag exists
}

// DefaultInWords is the key of the annotation that DescribeDefault sets.
const DefaultInWords = "default"

// PrintsCSV is the key of the annotation of a command that accepts -o csv.
const PrintsCSV = "csv"

// WarnUnused warns that a flag has no effect, if the user gave the flag and unused is true.
func WarnUnused(cmd *cobra.Command, flag string, unused bool, why string) {
	if unused && cmd.Flags().Changed(flag) {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("--%s has no effect: %s", flag, why))
	}
}
