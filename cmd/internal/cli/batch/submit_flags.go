package batch

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// optionsForFlags has the option of sbatch that replaces a flag of notInMusterLines.
var optionsForFlags = map[string]string{
	"procs": "ntasks", "shape": "ntasks", "procs-per-host": "ntasks-per-node", "distinct-hosts": "nodes",
	"gpus": "gpus-per-node", "devices": "gpus-per-task", "cpus": "cpus-per-task", "memory": "mem",
	"time": "time", "warn": "signal", "cwd": "chdir", "export": "export", "array": "array", "name": "job-name",
	"wait": "wait", "dry-run": "test-only", "log-file": "output", "error-file": "error",
	"hosts": "nodelist", "avoid-hosts": "exclude", "whole-hosts": "exclusive", "requeue": "requeue",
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

// explainSubmitFlag rewords the error of a command, if its unknown option is a flag of submit.
func explainSubmitFlag(command, text string) string {
	start, isUnknown := strings.CutSuffix(text, ": check its spelling")
	if !isUnknown || !slices.Contains([]string{"sbatch", "salloc", "srun"}, command) {
		return text
	}
	_, flag, _ := strings.Cut(strings.TrimSuffix(start, `"`), `option "--`)
	_, submit, _ := parseAsSubmit(nil, io.Discard)
	switch {
	case submit.Flags().Lookup(flag) == nil:
		return text
	case optionsForFlags[flag] != "":
		return fmt.Sprintf("%s: that is a flag of 'muster submit'; sbatch has --%s", start, optionsForFlags[flag])
	case slices.Contains(strings.Fields(notInMusterLines), flag):
		return start + ": only 'muster submit' has that flag"
	}
	return fmt.Sprintf("%s: give it in a line '#MUSTER --%s' at the top of a script for sbatch", start, flag)
}
