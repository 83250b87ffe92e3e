package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
)

// shortHelp must fit on a screen of 24 lines and 80 columns, between two prompts.
const shortHelp = `Muster runs your jobs on a shared pool of machines.

Usage:
  muster COMMAND [flags]

  login     Log in with an invitation
  submit    Run a program on the pool: muster submit --gpus 1 -- python3 a.py
  sbatch    Submit a Slurm script (squeue, srun and others also work)
  shell     Open a shell on the pool
  jobs      List your jobs
  logs      Print the output of a job
  explain   Show why a job is waiting, hanging or has failed
  exec      Run a command inside a job
  wait      Wait for jobs to finish
  cancel    Stop jobs, or remove them from the queue
  hosts     List the machines and their GPUs
  ui        Open the console in a browser

See 'muster --help' for all commands, and 'muster COMMAND -h' for details.
`

// setHelp makes `muster` and `muster -h` print shortHelp, and wraps the flags of all other help.
func setHelp(root *cobra.Command, args []string) {
	printAll := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, words []string) {
		asksForAll := func(arg string) bool { return arg == "help" || strings.HasPrefix(arg, "--help") }
		if cmd == root && !slices.ContainsFunc(args, asksForAll) {
			fmt.Fprint(cmd.OutOrStdout(), shortHelp)
			return
		}
		wrapped := fmt.Sprintf(".FlagUsagesWrapped %d ", base.HelpWidth)
		cmd.SetUsageTemplate(strings.ReplaceAll(cmd.UsageTemplate(), ".FlagUsages ", wrapped))
		printAll(cmd, words)
	})
}
