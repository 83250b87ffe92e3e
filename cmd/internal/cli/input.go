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

// expandDirectoryVariables expands ~ in the XDG variables, which determine default paths. It
// changes the environment, so child processes get the expanded values too.
func expandDirectoryVariables() {
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CONFIG_HOME"} {
		if path := input.Path(os.Getenv(name)); path != os.Getenv(name) {
			_ = os.Setenv(name, path)
		}
	}
}

// explainFlagError improves an error from parsing flags. It reports an unknown command in place of
// the flag, and rewords the error for a bad value of one of cobra's own booleans, such as --help.
func explainFlagError(cmd *cobra.Command, err error) error {
	if word := unknownCommand(cmd); word != "" { // the flag may be right for the command that was meant
		return cmd.ValidateArgs([]string{word})
	}
	invalid, isInvalid := errors.AsType[*pflag.InvalidValueError](err)
	_, isFromStrconv := errors.AsType[*strconv.NumError](err)
	if isInvalid && isFromStrconv && isBoolean(invalid.GetFlag()) {
		return fmt.Errorf("--%s takes no value", invalid.GetFlag().Name)
	}
	return err
}

func isBoolean(flag *pflag.Flag) bool { return flag != nil && flag.Value.Type() == "bool" }

// booleanHint returns advice if a boolean flag has its value as the next argument, where pflag does
// not look for it.
func booleanHint(cmd *cobra.Command, args []string) string {
	for i := 0; i+1 < len(args) && args[i] != "--"; i++ {
		name, isFlag := strings.CutPrefix(args[i], "--")
		if _, err := input.Bool(args[i+1]); isFlag && err == nil && isBoolean(cmd.Flag(name)) {
			return fmt.Sprintf("A boolean flag takes its value after an equals sign: --%s=%s.\n", name, args[i+1])
		}
	}
	return ""
}
