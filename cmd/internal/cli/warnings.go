package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// Some input has no effect, or had another effect in an earlier release. That release accepted it,
// so it causes a warning and not an error. Harmless input that may be part of every call, such as
// an exported variable or a flag in a shell's alias, causes no warning.

// warnOfInput prints the warnings about input that is read in several places, or by other packages.
func warnOfInput(c *base.Globals, cmd *cobra.Command, args []string) {
	flags := cmd.Flags()
	log := cmd.ErrOrStderr()
	flagdef.WarnOfLabels(cmd)
	if cmd.CommandPath() == "muster world label" {
		parse.Warn(log, parse.LabelWarnings("label", args[1:])...)
	}
	if flags.Changed("servers") {
		_, skipped, _ := parse.Servers("--servers", c.Servers) // ServerList returns the error
		parse.Warn(log, skipped)
	}
	hostUsesStateHome := cmd.CommandPath() == "muster host" && !flags.Changed("state-dir")
	devUsesStateHome := cmd.CommandPath() == "muster dev" && !flags.Changed("log-dir")
	if hostUsesStateHome || devUsesStateHome {
		input.StateHome.WarnIfRelative(serve.DefaultStateDir(os.Getuid()))
	}
	if offersVisibleDevices(cmd) {
		parse.Warn(log, hardware.DevicesWarning())
	}
	if cmd.CommandPath() == "muster submit" && cmd.ArgsLenAtDash() == 0 && len(args) > 0 {
		parse.Warn(log, programWarning(args[0]))
	}
}

// programWarning returns a warning if a program is written for a shell, and so will not be found.
func programWarning(program string) string {
	var remedy string
	switch name, _, hasEquals := strings.Cut(program, "="); {
	case strings.ContainsAny(program, " \t\n"):
		remedy = "leave out the quotes, or put sh -c before it"
	case hasEquals && !strings.Contains(name, "/"):
		remedy = "give it to --env, or put env before it"
	default:
		return ""
	}
	if _, err := os.Stat(program); err == nil {
		return "" // a file may have such a name
	}
	return fmt.Sprintf("hosts will look for a program named %.80q; it is not run through a shell, so %s", program, remedy)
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

// warnOfVariables warns of a malformed MUSTER_SERVERS or MUSTER_INSECURE.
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

// warnOfGlobalFlags warns of global flags that were given but have no effect on cmd.
func warnOfGlobalFlags(c *base.Globals, cmd *cobra.Command) {
	command := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	is := func(commands ...string) bool { return slices.Contains(commands, command) }
	given := cmd.Flags().Changed
	serves := is("dev") || (is("server") && !given("check"))
	hostsWithoutLogin := is("host") && !given("login")
	readsLocalLogs := is("logs") && (given("state-dir") || given("log-dir"))
	runsCommands := is("watch") && given("exec")
	onlyText := serves || readsLocalLogs || runsCommands ||
		is("host", "run", "exec", "forward", "ssh-config", "secret new", "server migrate-log", "server recover", "server accept-loss")
	base.WarnUnused(cmd, "timeout", serves || hostsWithoutLogin, "the command runs until it is stopped")
	base.WarnUnused(cmd, "timeout", is("bench joins", "bench reports", "bench failover"), "the benchmark's own flags set its duration")
	base.WarnUnused(cmd, "output", onlyText && c.Output == "json", "the command prints only text")
	base.WarnUnused(cmd, "servers", is("server"), "a server finds the others with --peers or --join")
	base.WarnUnused(cmd, "servers", is("dev"), "the command starts its own servers, on ports starting at --port")
}
