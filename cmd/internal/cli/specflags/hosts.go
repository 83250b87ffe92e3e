package specflags

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// maxNamedHosts is the limit of WorldSpec.Hosts and of WorldSpec.AvoidHosts.
const maxNamedHosts = 1024

// hostChoice has the flags that select hosts by name, or keep other jobs off them.
type hostChoice struct {
	only, avoided string
	whole         bool
}

func (f *hostChoice) register(cmd *cobra.Command) {
	flagdef.Bool(cmd, &f.whole, "whole-hosts", false, "use hosts exclusively: "+
		"the job gets all of their GPUs, and no other job runs on them",
		resourcesHelp.At(90), needsProgram)
	flagdef.List(cmd, &f.only, "hosts", "",
		"hosts that may run the job, such as gpu[01-04],big; "+
			"with --distinct-hosts, a job that requires more hosts than are listed gets these hosts plus others",
		resourcesHelp.At(100), needsProgram)
	flagdef.List(cmd, &f.avoided, "avoid-hosts", "", "hosts that must not run the job, such as gpu[01-04],big",
		resourcesHelp.At(110), needsProgram)
}

// apply checks the flags and adds them to a spec.
func (f *hostChoice) apply(cmd *cobra.Command, spec *musterv1.WorldSpec) (err error) {
	spec.WholeHosts = f.whole
	spec.Hosts, err = hostNames("--hosts", f.only)
	if err != nil {
		return err
	}
	if cmd.Flags().Changed("hosts") && len(spec.Hosts) == 0 { // an unset variable must not mean all hosts
		return parse.Usagef("--hosts is empty: specify host names, such as gpu[01-04]")
	}
	spec.AvoidHosts, err = hostNames("--avoid-hosts", f.avoided)
	return err
}

// hostNames returns the hosts of a list with ranges, sorted and each once.
func hostNames(flag, list string) ([]string, error) {
	names, err := input.Hosts(list)
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	hasBrokenRange := slices.ContainsFunc(names, func(name string) bool { return strings.ContainsAny(name, "[]") })
	if err != nil || hasBrokenRange || len(names) > maxNamedHosts {
		return nil, parse.Usagef("%s %.80q: give at most %d hosts, as names and ascending ranges such as gpu[01-04],big",
			flag, list, maxNamedHosts)
	}
	return names, nil
}
