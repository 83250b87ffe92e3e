package batch

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
)

func newSrun(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "srun [OPTIONS] PROGRAM [ARGS…]",
		Short: "Start a step in a job of sbatch",
		Long: `Start tasks on the nodes of the job in whose script this runs, as Slurm's srun does. By default
these are all tasks of the job. -N, -n and -w choose others, and -l, -o, -e and -i their streams.

A step that asks for GPUs, -c, --exact or --exclusive gets its own share of the job, and waits for
it. Other steps overlap. A step needs no server, and ends with its srun.

With --container-image, the tasks of each node share a container, as under Pyxis. It ends with the
step, unless --container-name keeps it for later ones.

The exit code is the highest of the tasks. With -K, the first failure ends the others.`,
		Example: `  muster sbatch --wait --output step.out --wrap 'srun --label echo hello'
  srun --kill-on-bad-exit python3 train.py`,
	}, syntax{options: slurm.SrunOptions, hasProgram: true}, runSrun)
}

func runSrun(k *call) error {
	if k.given.Value("mpi") == "list" {
		_, err := fmt.Fprintln(k.cmd.OutOrStdout(), "MPI plugin types are...\n\tnone\n\tpmi2")
		return err
	}
	if os.Getenv(slurm.NodeVariable) == "" {
		return errors.New("srun starts steps in a job of 'muster sbatch', and this is none: " +
			"use 'muster shell' for a terminal, or 'muster submit --wait -- PROGRAM'")
	}
	given := slices.Concat(slurm.PyxisVariables(os.LookupEnv), slurm.SrunVariables(os.LookupEnv), k.given)
	if err := k.check(given); err != nil {
		return err
	}
	if len(k.args) == 0 {
		return errors.New("no command is given: write srun [OPTIONS] PROGRAM [ARGS…]")
	}
	dir, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("cannot find the working directory: %w", err)
	}
	step := batchnode.Step{
		Given: given, Command: k.args, Env: os.Environ(), Dir: dir,
		Stdin: k.cmd.InOrStdin(), Stdout: k.cmd.OutOrStdout(), Stderr: k.cmd.ErrOrStderr(),
	}
	if u := client.OwnUlimits(); u != nil {
		step.Ulimits = &batchnode.Ulimits{
			Umask: u.Umask, StackBytes: u.StackBytes, OpenFiles: u.OpenFiles, CoreBytes: u.CoreBytes, LockedBytes: u.LockedBytes,
		}
	}
	return withExitCode(step.Run(k.cmd.Context()))
}

// newNode returns the hidden command that an agent runs as each rank of a job of sbatch.
func newNode(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: batchnode.Command, Short: "Be a node of a job of sbatch (for agents only)", Hidden: true, DisableFlagParsing: true,
		Example: "  muster " + batchnode.Command + " ./job.sh", Args: cobra.MinimumNArgs(1),
		PersistentPreRunE: func(*cobra.Command, []string) error {
			c.Parsed = true // later errors are not reported as wrong usage
			return nil
		},
		RunE: func(cmd *cobra.Command, command []string) error {
			// Terminated passes on a SIGTERM that arrives before Run catches signals itself.
			return withExitCode(batchnode.Run(daemon.Terminated(cmd.Context()), command))
		},
	}
}

// withExitCode returns the result of a command that passes on the exit code of a program.
func withExitCode(code int, err error) error {
	if err == nil && code != base.ExitDone {
		return base.SilentExit(code)
	}
	return err
}
