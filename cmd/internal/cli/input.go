package cli

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/transport/input"
)

// expandDirectoryVariables replaces ~ in the variables from which default paths follow, also for
// the programs that this process starts.
func expandDirectoryVariables() {
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CONFIG_HOME"} {
		if path := input.Path(os.Getenv(name)); path != os.Getenv(name) {
			_ = os.Setenv(name, path)
		}
	}
}

// explainFlagError rewrites the error of a boolean that cobra adds by itself, such as --help.
func explainFlagError(cmd *cobra.Command, err error) error {
	if word := unknownCommand(cmd); word != "" { // the flag may be right for the command that was meant
		return cmd.ValidateArgs([]string{word})
	}
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if _, ofStrconv := errors.AsType[*strconv.NumError](err); ok && ofStrconv && invalid.GetFlag().Value.Type() == "bool" {
		return fmt.Errorf("--%s takes no value", invalid.GetFlag().Name)
	}
	return err
}

// booleanHint returns advice if a boolean flag has its value as the next argument, where pflag does
// not look for it.
func booleanHint(cmd *cobra.Command, args []string) string {
	for i := 0; i+1 < len(args) && args[i] != "--"; i++ {
		name, isFlag := strings.CutPrefix(args[i], "--")
		if _, err := input.Bool(args[i+1]); isFlag && err == nil && cmd.Flag(name) != nil && cmd.Flag(name).Value.Type() == "bool" {
			return fmt.Sprintf("A boolean flag takes its value after an equals sign: --%s=%s.\n", name, args[i+1])
		}
	}
	return ""
}
