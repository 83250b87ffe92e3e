package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/cli/flagdef"
)

// A formerName is a command, flag or argument of release v0.1.0 that the help no longer shows. At
// most one of flag and argument is set. If neither is, the entry stands for the whole command.
type formerName struct {
	command  string
	flag     string
	argument string // the prefix of the first argument

	// aliasOf is the present name of a renamed flag.
	aliasOf string
	// initial is the default of a flag that its command still reads: an int or a bool.
	initial any
	// advice is set if the name is refused. It names the replacement, or explains why there is none.
	advice string
}

// formerNames is also in deploy/CHANGELOG.md.
var formerNames = []formerName{
	{command: "stop", flag: "proc-timeout", aliasOf: "grace"},
	{command: "world create", flag: "proc-timeout", aliasOf: "grace"},
	{command: "world stop", flag: "proc-timeout", aliasOf: "grace"},

	{command: "bench joins", flag: "connections", initial: members.DefaultConnections},
	{command: "bench joins", flag: "count", initial: 0},
	{command: "bench joins", flag: "keep", initial: false},
	{command: "bench reports", flag: "connections", initial: members.DefaultConnections},
	{command: "bench reports", flag: "keep", initial: false},
	{command: "bench reports", flag: "per-message", initial: 0},

	{command: "host", flag: "rank", advice: "a host has a name instead of a rank, and the cluster places ranks on it; give --machine"},
	{command: "explain", argument: "host:", advice: "a host belongs to no world; use 'muster hosts'"},
	{command: "bench failover", flag: "keep", advice: "it has no successor; after an error the command prints the end of each log"},
	{command: "bench failover", flag: "sessions", advice: "'make test-long' in the source tree tests the return of 10,000 sessions"},
	{command: "bench fleet", advice: "use 'make bench-scale' in the source tree"},
	{command: "bench reads", advice: "it has no successor, since no benchmark measures reads"},
	{command: "bench soak", advice: "use 'make soak' in the source tree"},
	{command: "bench state", advice: "use 'make bench-scale' or 'make bench-saves' in the source tree"},
	{command: "bench watch", advice: "use 'make bench' in the source tree"},
	{command: "shim", advice: "only agents used it, and they now start 'muster keep'"},
}

// String returns the name as a user types it, without "muster".
func (n formerName) String() string {
	switch {
	case n.flag != "":
		return n.command + " --" + n.flag
	case n.argument != "":
		return n.command + " " + n.argument + "…"
	}
	return n.command
}

// addFormerNames makes the commands below root accept or refuse formerNames. isComplete means that
// root has all commands.
func addFormerNames(root *cobra.Command, isComplete bool) {
	for _, n := range formerNames {
		cmd, missing, _ := root.Find(strings.Fields(n.command))
		if cmd == root && !isComplete {
			continue
		}
		if len(missing) > 0 { // The command is gone, so add a hidden stub that refuses it.
			parent := cmd
			cmd = &cobra.Command{Use: missing[0], Short: "This command is gone: " + n.advice, Hidden: true, Args: cobra.ArbitraryArgs}
			cmd.FParseErrWhitelist.UnknownFlags = true
			cmd.RunE = parent.RunE // without it, cobra prints the help instead of checking the arguments
			parent.AddCommand(cmd)
		}
		if n.flag != "" {
			n.defineFlag(cmd)
		}
		checkArgs := cmd.Args
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := n.check(cmd, args); err != nil {
				return err
			}
			return checkArgs(cmd, args)
		}
	}
}

func (n formerName) defineFlag(cmd *cobra.Command) {
	switch initial := n.initial.(type) {
	case int:
		flagdef.Int(cmd, new(int), n.flag, initial, "")
	case bool:
		flagdef.Bool(cmd, new(bool), n.flag, initial, "")
	default:
		if n.aliasOf != "" {
			flagdef.Alias(cmd, n.flag, n.aliasOf)
		} else {
			flagdef.Text(cmd, new(string), n.flag, "", "")
			cmd.Flags().Lookup(n.flag).NoOptDefVal = "given" // The flag then parses without a value too.
		}
	}
	cmd.Flags().Lookup(n.flag).Hidden = true
}

// check refuses a command line that uses a removed name, or both names of a renamed flag. If only
// the former name is given, check marks the present flag as changed.
func (n formerName) check(cmd *cobra.Command, args []string) error {
	flags := cmd.Flags()
	otherArgument := n.argument != "" && (len(args) == 0 || !strings.HasPrefix(args[0], n.argument))
	switch {
	case n.flag != "" && !flags.Changed(n.flag), otherArgument:
		return nil
	case n.advice != "":
		return fmt.Errorf("'%v' is gone: %s", n, n.advice)
	case n.aliasOf != "" && flags.Changed(n.aliasOf):
		return fmt.Errorf("--%s is the former name of --%s: use only --%[2]s", n.flag, n.aliasOf)
	case n.aliasOf != "":
		flags.Lookup(n.aliasOf).Changed = true
	}
	return nil
}
