package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// warnOfUnusedFlags names the global flags that were given to a command on which they have no
// effect. It refuses none, since scripts pass the same flags to all commands.
func (c *cli) warnOfUnusedFlags(cmd *cobra.Command) {
	command := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	is := func(commands ...string) bool { return slices.Contains(commands, command) }
	given := cmd.Flags().Changed
	warn := func(unused bool, flag, why string) {
		if unused && given(flag) {
			fmt.Fprintf(cmd.ErrOrStderr(), "muster: --%s has no effect here: %s\n", flag, why)
		}
	}
	serves := is("dev") || is("server") && !given("check")
	onlyText := serves || is("host", "run", "secret new", "server migrate-log", "server recover") ||
		is("logs") && (given("state-dir") || given("log-dir")) || is("watch") && given("exec")

	warn(serves || is("host") && !given("login"), "timeout", "the command runs until it is stopped")
	warn(is("bench joins", "bench reports", "bench failover"), "timeout", "the benchmark's own flags set its length")
	warn(onlyText && c.output == "json", "output", "the command prints only text")
	warn(is("server"), "servers", "a server finds the others with --peers or --join")
	warn(is("dev"), "servers", "the command starts its own servers, from --port on")
	warn(!given("cert"), "ca", "it belongs to --cert; a token or a secret identifies the servers by itself")
}
