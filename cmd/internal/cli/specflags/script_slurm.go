package specflags

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
)

// A script for Slurm runs under submit like any other, and so may go wrong in silence: a sweep
// without SLURM_ARRAY_TASK_ID trains one configuration in each task. So a script is refused if its
// directives decide what runs, unless flags replace them. The others get a warning.

var sbatchLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^\s*#SBATCH`) })

// replacingFlags has the options of sbatch that decide what runs, with the flags that replace each.
var replacingFlags = map[string]string{
	"array": "array", "dependency": "after after-any after-failure after-start after-namesakes",
	"nodes": "procs shape", "ntasks": "procs shape", "ntasks-per-node": "procs shape",
	"chdir": "cwd", "container-image": "image", "hold": "hold", "begin": "begin",
}

// refuseBatchScript returns an error if a script would give another result than under sbatch.
func (f *Submit) refuseBatchScript(cmd *cobra.Command, s commandScript) error {
	const remedy = "run it with: muster sbatch %.200[1]q"
	if slurm.HasMusterLine(s.text) {
		return parse.Usagef("the #MUSTER lines of %.200q would have no effect; move their flags to the command line, or "+remedy, s.word)
	}
	isSet := func(flag string) bool {
		return cmd.Flags().Changed(flag) || (f.IsSetForJob != nil && f.IsSetForJob(flag))
	}
	if !sbatchLine().MatchString(s.text) {
		return nil
	}
	script, err := slurm.ReadScript(s.word, "#!/bin/sh\n"+strings.TrimPrefix(s.text, "\ufeff")) // it need not have such a line
	if err != nil {
		return parse.Usagef("%.200q has #SBATCH lines, which would have no effect; delete them, or "+remedy, s.word)
	}
	for _, setting := range script.Settings {
		flags := strings.Fields(replacingFlags[setting.Name])
		isSingle := script.Settings.Value(setting.Name) == "1" && slices.Contains(flags, "procs")
		if len(flags) > 0 && !isSingle && !slices.ContainsFunc(flags, isSet) {
			return parse.Usagef("%.200q has '#SBATCH --%s', which would have no effect; pass --%s in its place, or "+remedy,
				s.word, setting.Name, flags[0])
		}
	}
	if script.Settings.Has("array") && !f.setsVariable("SLURM_ARRAY_TASK_ID") && !strings.Contains(s.text, "MUSTER_ARRAY_INDEX") {
		return parse.Usagef("each task of %.200q would do the same, since only 'muster sbatch' sets SLURM_ARRAY_TASK_ID; "+
			"use MUSTER_ARRAY_INDEX and delete '#SBATCH --array', or "+remedy, s.word)
	}
	return nil
}

// musterEquivalents maps Slurm's variables to the variables of a rank that can replace them.
var musterEquivalents = map[string]string{
	"SLURM_ARRAY_TASK_ID": "MUSTER_ARRAY_INDEX", "SLURM_ARRAY_TASK_COUNT": "MUSTER_REPLICAS", "SLURM_ARRAY_JOB_ID": "MUSTER_JOB",
	"SLURM_JOB_ID": "MUSTER_GENERATION", "SLURM_JOBID": "MUSTER_GENERATION", "SLURM_JOB_NAME": "MUSTER_WORLD",
	"SLURM_PROCID": "RANK", "SLURM_LOCALID": "LOCAL_RANK", "SLURM_NODEID": "NODE_RANK",
	"SLURM_NTASKS": "WORLD_SIZE", "SLURM_NPROCS": "WORLD_SIZE", "SLURM_NTASKS_PER_NODE": "LOCAL_WORLD_SIZE",
	"SLURM_NNODES": "GROUP_WORLD_SIZE", "SLURM_JOB_NUM_NODES": "GROUP_WORLD_SIZE",
	"SLURM_SUBMIT_DIR": rankenv.SubmitDirVariable, "SLURM_TMPDIR": "TMPDIR",
}

// warnOfSlurm prints what a command and its script expect of Slurm, and will not get.
func (f *Submit) warnOfSlurm(log io.Writer, command []string, s commandScript) {
	variables := slurm.VariablesRead(strings.Join(command, " ") + "\n" + s.text)
	if sbatchLine().MatchString(s.text) {
		parse.Warn(log, fmt.Sprintf("the #SBATCH lines of %.200q have no effect; to run it as Slurm does: muster sbatch %.200[1]q", s.word))
		script, _ := slurm.ReadScript(s.word, s.text) // sbatch reports the faults
		printEquivalentFlags(log, script.Settings)
		if script.Settings.Has("array") { // a program that the script starts may read the index
			variables = append(variables, "SLURM_ARRAY_TASK_ID")
		}
	}
	var empty []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(variables))) {
		switch equivalent := musterEquivalents[name]; {
		case f.setsVariable(name):
		case equivalent != "":
			empty = append(empty, fmt.Sprintf("%s (use %s)", name, equivalent))
		default:
			empty = append(empty, name)
		}
	}
	if len(empty) > 0 {
		parse.Warn(log, "these variables will be empty, since only 'muster sbatch' sets them: "+strings.Join(empty, ", "))
	}
}

func printEquivalentFlags(log io.Writer, settings slurm.Settings) {
	flags, others := slurm.Translate(settings)
	if len(flags) > 0 {
		fmt.Fprintf(log, "  These flags mean the same: %s\n", strings.Join(flags, " "))
	}
	if len(others) > 0 {
		fmt.Fprintf(log, "  These have no exact equivalent: %s\n", strings.Join(others, " "))
	}
}

// setsVariable reports whether a flag gives the program a variable.
func (f *Submit) setsVariable(name string) bool {
	exported := parse.Items(strings.Join(f.Export, ","))
	return slices.ContainsFunc(slices.Concat(f.world.program.env, f.world.program.secrets, exported), func(item string) bool {
		return item == name || strings.HasPrefix(item, name+"=")
	})
}
