package batch

import (
	"fmt"
)

// optionsForFlags has the option of sbatch that replaces a flag of notInMusterLines.
var optionsForFlags = map[string]string{
	"procs": "ntasks", "shape": "ntasks", "procs-per-host": "ntasks-per-node", "distinct-hosts": "nodes",
	"gpus": "gpus-per-node", "devices": "gpus-per-task", "cpus": "cpus-per-task", "memory": "mem",
	"time": "time", "warn": "signal", "cwd": "chdir", "export": "export", "array": "array", "name": "job-name",
	"wait": "wait", "dry-run": "test-only", "log-file": "output", "error-file": "error",
	"hosts": "nodelist", "avoid-hosts": "exclude", "whole-hosts": "exclusive", "requeue": "requeue",
	"hold": "hold", "begin": "begin",
}

// notInMusterLineError refuses a flag of notInMusterLines.
func notInMusterLineError(flag string) error {
	err := fmt.Errorf("--%s is not for a batch script, whose #SBATCH lines say how it runs", flag)
	option := optionsForFlags[flag]
	if option == "" {
		return err
	}
	return fmt.Errorf("%w: use '#SBATCH --%s'", err, option)
}
