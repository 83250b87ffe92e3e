package cli

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/agent"
	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// readArguments replaces the arguments that are paths or addresses by their clean forms.
func readArguments(cmd *cobra.Command, args []string) (err error) {
	var read parse.Reader
	switch path := cmd.CommandPath(); {
	case path == "muster login" || strings.HasPrefix(path, "muster state "):
		read = parse.ReadPath
	case path == "muster health":
		read = parse.ReadServer
	}
	for i, arg := range args {
		if args[i], err = readText(cmd, "the argument", arg, read); err != nil {
			return parse.Usagef("%q: %w", arg, err)
		}
	}
	return nil
}

// warnOfInput prints the warnings about input that is read in several places, or by other packages.
func (c *cli) warnOfInput(cmd *cobra.Command, args []string) {
	flags, log := cmd.Flags(), cmd.ErrOrStderr()
	for _, name := range []string{"label", "on", "proc-label"} {
		if flags.Changed(name) {
			warn(log, parse.LabelWarnings("--"+name, flags.Lookup(name).Value.(pflag.SliceValue).GetSlice())...)
		}
	}
	if cmd.CommandPath() == "muster world label" {
		warn(log, parse.LabelWarnings("label", args[1:])...)
	}
	_, skipped, _ := parse.Servers(c.serversOrigin(), c.servers) // serverList returns the error
	warn(log, skipped)
	if text := os.Getenv("MUSTER_INSECURE"); text != "" {
		if _, err := input.Bool(text); err != nil {
			warn(log, fmt.Sprintf("MUSTER_INSECURE %.80q is read as false; %v", text, err))
		}
	}
	if offersVisibleDevices(cmd) {
		warn(log, agent.DevicesWarning())
	}
}

// offersVisibleDevices reports whether a command gives ranks the devices of CUDA_VISIBLE_DEVICES.
func offersVisibleDevices(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "muster host":
		return cmd.Flag("devices").Value.String() == "auto"
	case "muster run":
		return cmd.Flag("devices").Value.String() != "0"
	}
	return cmd.CommandPath() == "muster dev"
}

// expandDirectoryVariables replaces ~ in the variables from which default paths follow, also for
// the programs that this process starts.
func expandDirectoryVariables() {
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CONFIG_HOME"} {
		if path := input.Path(os.Getenv(name)); path != os.Getenv(name) {
			_ = os.Setenv(name, path)
		}
	}
}
