package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
)

// squeue lists the waiting tasks of an array under one id, such as 3_[4-9]. Commands get it as:
//
//	the array 3                 if they only show something
//	the tasks 3_4 to 3_9        if they take several jobs
//	an error with both choices  otherwise, so that no other task is changed
//
// 3_[4] is always the task 3_4.
var (
	showsWholeArray = []string{
		"jobs", "queue", "explain", "logs", "ps", "stats", "watch", "job get", "world get", "world history", "world dump",
	}
	takesSeveralTasks = []string{"cancel", "wait", "requeue", "hold", "release", "job stop", "world stop"}
)

// acceptTaskRanges lets the command of a command line take such ids, if it takes a job.
func acceptTaskRanges(root *cobra.Command, line []string) {
	if !slices.ContainsFunc(line, func(word string) bool { return strings.Contains(word, "_[") }) {
		return
	}
	cmd, _, _ := root.Find(line)
	takesJob := strings.Contains(cmd.Use, "JOB") || strings.Contains(cmd.Use, "WORLD")
	if !takesJob || cmd.DisableFlagParsing { // Slurm's commands read their own ids
		return
	}
	withoutRanges := func(next func(*cobra.Command, []string) error) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, args []string) error {
			args, err := replaceRanges(cmd, args)
			if err != nil || next == nil {
				return err
			}
			return next(cmd, args)
		}
	}
	cmd.Args, cmd.RunE = withoutRanges(cmd.Args), withoutRanges(cmd.RunE)
}

func replaceRanges(cmd *cobra.Command, args []string) ([]string, error) {
	command := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	if slices.Contains(takesSeveralTasks, command) {
		return lookup.ExpandRanges(args)
	}
	onlyShows := slices.Contains(showsWholeArray, command)
	args = slices.Clone(args)
	for i, arg := range args {
		array, isRange := lookup.ArrayOfRange(arg)
		namesJob := i == 0 || onlyShows // the others may belong to a program
		if !isRange || !namesJob {
			continue
		}
		tasks, err := lookup.ExpandRanges([]string{arg})
		switch {
		case len(tasks) == 1:
			args[i] = tasks[0]
		case onlyShows:
			args[i] = array
		case err != nil:
			return nil, err
		default:
			return nil, parse.Usagef("%.80q refers to several tasks: name one, such as %s, or the whole array as %s", arg, tasks[0], array)
		}
	}
	return args, nil
}
