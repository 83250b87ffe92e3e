package submit

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/specflags"
)

// printHelp prints all flags in groups, or with isShort only the common ones.
func printHelp(cmd *cobra.Command, isShort bool) {
	out := cmd.OutOrStdout()
	var shown, others []*pflag.Flag
	section := func(title string, members []*pflag.Flag) {
		flags := &pflag.FlagSet{} // unsorted
		for _, flag := range members {
			flags.AddFlag(flag)
		}
		shown = append(shown, members...)
		fmt.Fprintf(out, "\n%s:\n%s", title, flags.FlagUsagesWrapped(base.HelpWidth))
	}
	const top = "%s\n\nUsage:\n  %s\n\nExamples:\n%s\n"
	if isShort {
		fmt.Fprintf(out, top, cmd.Short, cmd.UseLine(), cmd.Example)
		section("Flags", specflags.ShortHelp.Flags(cmd.Flags()))
		fmt.Fprintf(out, "\nSee '%s --help' for all flags.\n", cmd.CommandPath())
		return
	}
	fmt.Fprintf(out, top, cmd.Long, cmd.UseLine(), cmd.Example)
	for _, group := range specflags.HelpGroups {
		section(group.Name, group.Flags(cmd.Flags()))
	}
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !slices.Contains(shown, flag) {
			others = append(others, flag)
		}
	})
	section("Other", others)
	fmt.Fprintf(out, "\nGlobal Flags:\n%s", cmd.InheritedFlags().FlagUsagesWrapped(base.HelpWidth))
}
