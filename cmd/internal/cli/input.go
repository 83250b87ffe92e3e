package cli

import (
	"os"
	"strings"

	"github.com/spf13/cobra"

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
		var warning string
		if args[i], warning, err = readText("the argument", arg, read); err != nil {
			return parse.Usagef("%q: %w", arg, err)
		}
		warn(cmd.ErrOrStderr(), warning)
	}
	return nil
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
