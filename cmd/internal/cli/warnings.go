package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// Some input has no effect, or another one than in a release. Those command lines succeeded, so
// they get a warning and no refusal. Input that is harmless and may be part of every call, such as
// an exported variable or a flag in a shell's alias, gets none.

// warnOfInput prints the warnings about input that is read in several places, or by other packages.
func (c *cli) warnOfInput(cmd *cobra.Command, args []string) {
	flags, log := cmd.Flags(), cmd.ErrOrStderr()
	flagdef.WarnOfLabels(cmd)
	if cmd.CommandPath() == "muster world label" {
		parse.Warn(log, parse.LabelWarnings("label", args[1:])...)
	}
	if flags.Changed("servers") {
		_, skipped, _ := parse.Servers("--servers", c.servers) // serverList returns the error
		parse.Warn(log, skipped)
	}
	if path := cmd.CommandPath(); path == "muster host" && !flags.Changed("state-dir") || path == "muster dev" && !flags.Changed("log-dir") {
		input.StateHome.WarnIfRelative(defaultStateDir(os.Getuid()))
	}
	if offersVisibleDevices(cmd) {
		parse.Warn(log, agent.DevicesWarning())
	}
}

// offersVisibleDevices reports whether a command gives ranks the devices of CUDA_VISIBLE_DEVICES.
func offersVisibleDevices(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "muster host":
		return cmd.Flag("devices").Value.String() == "auto"
	case "muster run":
		return cmd.Flag("devices").Value.String() != "0" || cmd.Flag("gpus").Value.String() != "0"
	}
	return cmd.CommandPath() == "muster dev"
}

// warnOfVariables names the faults of variables that may be why a command has reached no server.
func warnOfVariables(cmd *cobra.Command) {
	if !cmd.Flags().Changed("servers") {
		_, skipped, _ := parse.Servers("MUSTER_SERVERS", os.Getenv("MUSTER_SERVERS"))
		parse.Warn(cmd.ErrOrStderr(), skipped)
	}
	if text := os.Getenv("MUSTER_INSECURE"); text != "" {
		if _, err := input.Bool(text); err != nil {
			parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("MUSTER_INSECURE %.80q is read as false; %v", text, err))
		}
	}
}

// An unusedFlag is a rule for a flag that has no effect in some command lines.
type unusedFlag struct {
	name   string
	unused bool
	why    string
}

// warnUnused warns of the flags that were given, and are unused.
func warnUnused(cmd *cobra.Command, rules []unusedFlag) {
	for _, rule := range rules {
		if rule.unused && cmd.Flags().Changed(rule.name) {
			parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("--%s has no effect: %s", rule.name, rule.why))
		}
	}
}

// warnOfGlobalFlags names the global flags that promise what a command does not do.
func (c *cli) warnOfGlobalFlags(cmd *cobra.Command) {
	command := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	is := func(commands ...string) bool { return slices.Contains(commands, command) }
	given := cmd.Flags().Changed
	serves := is("dev") || is("server") && !given("check")
	onlyText := serves || is("host", "run", "exec", "secret new", "server migrate-log", "server recover") ||
		is("logs") && (given("state-dir") || given("log-dir")) || is("watch") && given("exec")
	warnUnused(cmd, []unusedFlag{
		{"timeout", serves || is("host") && !given("login"), "the command runs until it is stopped"},
		{"timeout", is("bench joins", "bench reports", "bench failover"), "the benchmark's own flags set its length"},
		{"output", onlyText && c.output == "json", "the command prints only text"},
		{"servers", is("server"), "a server finds the others with --peers or --join"},
		{"servers", is("dev"), "the command starts its own servers, from --port on"},
	})
}

// variableRemedies name the flags that determine variables of a rank.
var variableRemedies = map[string]string{
	"MASTER_ADDR":               "give --advertise to 'muster run' or 'muster host'",
	"MASTER_PORT":               "give --master-port",
	"CUDA_VISIBLE_DEVICES":      "omit --devices to choose them yourself",
	"HIP_VISIBLE_DEVICES":       "omit --devices to choose them yourself",
	"TORCHELASTIC_MAX_RESTARTS": "give --restart and --max-restarts",
}

// warnOverridden warns of each variable of a program that its ranks will not get.
func warnOverridden(cmd *cobra.Command, exec *musterv1.Exec) {
	check := func(flag, name string) {
		if agent.Overrides(exec, name) {
			remedy := cmp.Or(variableRemedies[name], "use another name, or set it in a wrapper script")
			parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("%s %s has no effect: Muster sets that variable for each rank; %s", flag, name, remedy))
		}
	}
	for _, v := range exec.GetVariables() {
		check("--env", v.GetKey())
	}
	for _, v := range exec.GetSecrets() {
		check("--secret-env", v.GetName())
	}
}

// warnOfFlags names the flags of `muster run` that do nothing, or less than their names suggest.
func (f *runFlags) warnOfFlags(cmd *cobra.Command, ownCluster bool) {
	if cmd.Flags().Changed("timeout") {
		parse.Warn(cmd.ErrOrStderr(), "--timeout limits each request to the cluster, and not the job; for that, give --time")
	}
	if err := agent.CheckProcessors(f.perNode); err != nil {
		parse.Warn(cmd.ErrOrStderr(), err.Error())
	}
	quiet, _ := parse.Ranks("--quiet-ranks", f.quietRanks) // its error comes later
	ranks := f.perNode * f.nodes.Max
	warnUnused(cmd, []unusedFlag{
		{"cert", ownCluster, "without --servers, the job has a cluster of its own"},
		{"log-bytes", f.logDir == "", "no logs are kept without --log-dir"},
		{"port-range", f.program.masterPort != 0, "--master-port names the port"},
		{"tag", f.tag && f.noTag, "--no-tag overrides it"},
		{"tag", f.tag && !f.noTag && f.tty, "--tty prints the output of rank 0 as it is"},
		{"quiet-ranks", f.tty && slices.Contains(quiet, 0), "--tty prints the output of rank 0"},
		{"quiet-ranks", len(quiet) > 0 && slices.Min(quiet) >= ranks, fmt.Sprintf("the last rank of the job is %d", ranks-1)},
	})
}
