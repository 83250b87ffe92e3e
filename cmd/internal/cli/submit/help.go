package submit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commonFlags are those that -h shows.
const commonFlags = "name procs gpus cpus memory time restart array after log-file upload wait"

// flagGroups orders the flags of --help. All flags that it lacks follow as "Other".
var flagGroups = []struct{ title, flags string }{
	{"Size", "procs procs-per-host shape distinct-hosts grow-after array"},
	{"Resources", "gpus cpus memory devices max-processes on same needs"},
	{"Time", "time warn requeue-at-limit grace start-timeout finish-within"},
	{"Failures", "restart max-restarts restart-window backoff give-up-on standby max-failed on-failure hang-after on-hang replace-after"},
	{"Files", "file cwd upload log-file"},
	{"Order", "after after-any priority preemptible"},
}

// printHelp prints all flags in groups, or with isShort only the common ones.
func printHelp(cmd *cobra.Command, isShort bool) {
	out := cmd.OutOrStdout()
	var shown, others []string
	section := func(title string, names []string) {
		flags := &pflag.FlagSet{} // unsorted
		for _, name := range names {
			flags.AddFlag(cmd.Flag(name))
		}
		shown = append(shown, names...)
		fmt.Fprintf(out, "\n%s:\n%s", title, flags.FlagUsages())
	}
	const top = "%s\n\nUsage:\n  %s\n\nExamples:\n%s\n"
	if isShort {
		fmt.Fprintf(out, top, cmd.Short, cmd.UseLine(), cmd.Example)
		section("Flags", strings.Fields(commonFlags))
		fmt.Fprintf(out, "\nSee '%s --help' for all flags.\n", cmd.CommandPath())
		return
	}
	fmt.Fprintf(out, top, cmd.Long, cmd.UseLine(), cmd.Example)
	for _, group := range flagGroups {
		section(group.title, strings.Fields(group.flags))
	}
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !slices.Contains(shown, flag.Name) {
			others = append(others, flag.Name)
		}
	})
	section("Other", others)
	fmt.Fprintf(out, "\nGlobal Flags:\n%s", cmd.InheritedFlags().FlagUsages())
}
