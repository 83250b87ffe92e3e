package batch

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newSrun(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "srun [OPTIONS] PROGRAM [ARGS…]",
		Short: "Run tasks in the current job, or in a new job",
		Long: `Start tasks on the nodes of an sbatch or salloc job, as Slurm's srun does. By default, srun starts
all of the job's tasks. Use -N, -n and -w to choose the tasks and nodes, and -l, -o, -e and -i to
control their input and output. With --pty, task 0 gets a terminal.

Outside a job, srun submits a new job and waits for it to start. That job ends when the step ends.
Use --jobid to run the step in an existing job instead; this requires permission to use
'muster exec' on that job.

A step that requests GPUs, or specifies -c, --exact or --exclusive, gets a dedicated share of the
job's resources, and waits until that share is free. Other steps may overlap. A step ends when its
srun exits. Inside a batch script, srun works even if the servers are unreachable.

With --container-image, the tasks on each node share a container, as under Pyxis. The container is
removed when the step ends, unless you specify --container-name to keep it for later steps.

The exit code is the highest exit code of any task. With -K, the first task that fails stops the
others.`,
		Example: `  muster sbatch --wait --output step.out --wrap 'srun --label echo hello'
  srun --kill-on-bad-exit python3 train.py`,
	}, syntax{options: slurm.SrunOptions, hasProgram: true}, runSrun)
}

func runSrun(k *call) error {
	if k.given.Value("mpi") == "list" {
		_, err := fmt.Fprintln(k.cmd.OutOrStdout(), "MPI plugin types are...\n\tnone\n\tpmi2")
		return err
	}
	if len(k.args) == 0 {
		return cmp.Or(k.check(k.given), errors.New("no command specified: use srun [OPTIONS] PROGRAM [ARGS…]"))
	}
	id := os.Getenv(slurm.AllocationVariable)
	isInAllocation := id != "" && id == os.Getenv("SLURM_JOB_ID")
	isBelowNode := os.Getenv(slurm.NodeVariable) != "" && !isInAllocation
	if k.given.Has("jobid") {
		id = k.given.Value("jobid")
	} else if !isInAllocation && !isBelowNode {
		return runAlone(k)
	}
	if err := k.check(k.settingsOfStep(os.Environ())); err != nil {
		return err
	}
	if isBelowNode {
		code, err := k.runStep(nil, os.Environ())
		if !errors.Is(err, batchnode.ErrOtherJob) {
			return withExitCode(code, err)
		}
	}
	return k.runFromOutside(id)
}

// settingsOfStep returns the options of srun, after their defaults from some variables.
func (k *call) settingsOfStep(env []string) slurm.Settings {
	lookUp := lookUpIn(env)
	return slices.Concat(slurm.PyxisVariables(lookUp), slurm.SrunVariables(lookUp), k.given)
}

// lookUpIn returns os.LookupEnv for a list of NAME=value, in which later entries win.
func lookUpIn(env []string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		prefix := name + "="
		for _, pair := range slices.Backward(env) {
			if value, isSet := strings.CutPrefix(pair, prefix); isSet {
				return value, true
			}
		}
		return "", false
	}
}

// runStep runs k.args as a step, and returns the exit code of srun. visit is nil inside the job.
func (k *call) runStep(visit *batchnode.Visit, env []string) (code int, err error) {
	dir, err := os.Getwd()
	if err != nil {
		return 0, fmt.Errorf("cannot find the working directory: %w", err)
	}
	step := batchnode.Step{
		Given: k.settingsOfStep(env), Command: k.args, Env: env, Dir: dir, Visit: visit,
		Stdin: k.cmd.InOrStdin(), Stdout: k.cmd.OutOrStdout(), Stderr: k.cmd.ErrOrStderr(),
	}
	if visit != nil {
		step.Env = variablesToBring(env, step.Given.Value("export"))
	}
	if terminal.IsTerminal(step.Stdin) {
		step.Terminal = ownTerminal{step.Stdin}
		signal.Ignore(syscall.SIGTTIN) // in the background a read then fails, and does not stop srun
	}
	if u := client.OwnUlimits(); u != nil {
		step.Ulimits = &batchnode.Ulimits{
			Umask: u.Umask, StackBytes: u.StackBytes, OpenFiles: u.OpenFiles, CoreBytes: u.CoreBytes, LockedBytes: u.LockedBytes,
		}
	}
	return step.Run(k.cmd.Context())
}

// ownTerminal is the standard input as a batchnode.Terminal.
type ownTerminal struct{ input io.Reader }

func (t ownTerminal) Window() batchnode.Window {
	size := terminal.Size(t.input)
	return batchnode.Window{Rows: uint16(size.GetRows()), Columns: uint16(size.GetColumns())}
}

func (t ownTerminal) Take(resize func(batchnode.Window)) (giveBack func()) {
	restore := terminal.MakeRaw(t.input)
	stopResizing := terminal.FollowSize(nil, func(*musterv1.WindowSize) error {
		resize(t.Window())
		return nil
	}, t.input)
	return func() {
		stopResizing()
		restore()
	}
}

// newNode returns the hidden command that an agent runs as each rank of a job of sbatch.
func newNode(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: batchnode.Command, Short: "Run a node of an sbatch job (for agents only)", Hidden: true, DisableFlagParsing: true,
		Example: "  muster " + batchnode.Command + " ./job.sh", Args: cobra.MinimumNArgs(1),
		PersistentPreRunE: func(*cobra.Command, []string) error {
			c.Parsed = true // later errors are not reported as wrong usage
			return nil
		},
		RunE: func(cmd *cobra.Command, command []string) error {
			// Terminated passes on a SIGTERM that arrives before Run catches signals itself.
			return withExitCode(batchnode.Run(daemon.Terminated(cmd.Context()), command, fsm.ClosestGPUs))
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
