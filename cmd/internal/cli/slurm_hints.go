package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/slurm"
)

// commandsForSlurm maps each Slurm command that Muster lacks to Muster's nearest command.
var commandsForSlurm = map[string]string{
	"sattach": "logs", "sbcast": "submit --upload", "sshare": "usage", "sreport": "usage",
	"sprio": "queue", "sstat": "ps", "sdiag": "status", "strigger": "watch", "sview": "ui",
}

// flagsForSlurm maps the long name of an sbatch option to the nearest flags of submit.
var flagsForSlurm = map[string]string{
	"nodes": "--procs for the number of ranks, with --procs-per-host", "ntasks": "--procs", "ntasks-per-node": "--procs-per-host",
	"gres": gpusOfRank, "gpus": gpusOfRank, "gpus-per-node": gpusOfRank, "gpus-per-task": "--gpus",
	"cpus-per-task": "--cpus", "cpus-per-gpu": "--cpus, which applies per rank",
	"mem": memoryOfRank, "mem-per-cpu": memoryOfRank, "mem-per-gpu": memoryOfRank,
	"exclusive": "--whole-hosts", "nodelist": "--hosts", "nodefile": "--hosts", "exclude": "--avoid-hosts",
	"partition": "--on partition=NAME", "constraint": "--on KEY=VALUE",
	"output": "--log-file", "error": "--error-file", "chdir": "--cwd", "job-name": "--name", "comment": "--label",
	"dependency": "--after, --after-any, --after-failure, --after-start or --after-namesakes", "nice": "--priority",
	"time": "--time", "signal": "--warn", "no-requeue": "--restart never, which is the default",
	"wait": "--wait", "test-only": "--dry-run", "wrap": "-- sh -c COMMAND",
}

const (
	gpusOfRank   = "--gpus N, which applies per rank, and --on with a label for a type"
	memoryOfRank = "--memory, which applies per rank"
)

// slurmFlagHint returns advice if submit or shell has failed because of an option of sbatch.
func slurmFlagHint(cmd *cobra.Command, err error) string {
	if path := cmd.CommandPath(); path != "muster submit" && path != "muster shell" {
		return ""
	}
	typed := refusedFlag(cmd, err)
	// Parsing the flag with a dummy value finds the sbatch option, also for a short form.
	settings, _, _ := slurm.SbatchOptions().Parse([]string{typed, "value"}, "")
	if len(settings) == 0 {
		return ""
	}
	switch option := settings[0]; {
	case cmd.Name() == "shell" && slices.Contains([]string{"output", "error", "dependency"}, option.Name):
		return "" // `muster shell` has no equivalent flag.
	case flagsForSlurm[option.Name] != "":
		return fmt.Sprintf("For Slurm's %s, use %s. 'muster sbatch' takes Slurm's flags and scripts as they are.\n",
			typed, flagsForSlurm[option.Name])
	case cmd.Flags().Lookup(option.Name) != nil: // an abbreviation of our own flag
		return ""
	case option.Use == slurm.Unsupported:
		return fmt.Sprintf("Neither this command nor 'muster sbatch' has Slurm's --%s.\n", option.Name)
	default:
		return fmt.Sprintf("Only 'muster sbatch' takes Slurm's --%s.\n", option.Name)
	}
}

// refusedFlag returns the flag that caused err if it may be meant for sbatch: an unknown flag,
// --gpus TYPE:N, or an --output that is no format. Otherwise it returns "".
func refusedFlag(cmd *cobra.Command, err error) string {
	unknown, isUnknown := errors.AsType[*pflag.NotExistError](err)
	invalid, isInvalid := errors.AsType[*pflag.InvalidValueError](err)
	switch {
	case isInvalid && invalid.GetFlag().Name == "gpus" && strings.Contains(invalid.GetValue(), ":"):
		return "--gpus"
	case isUnknown && unknown.GetSpecifiedShortnames() != "":
		return "-" + unknown.GetSpecifiedName()
	case isUnknown:
		return "--" + unknown.GetSpecifiedName()
	case checkOutput(cmd, cmd.Flag("output").Value.String()) != nil:
		return "--output"
	}
	return ""
}
