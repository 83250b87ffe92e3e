package batch

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
)

func newSbatch(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "sbatch [OPTIONS] [SCRIPT [ARGS…]]",
		Short: "Submit a batch script that was written for Slurm",
		Long: `Submit a batch script as Slurm's sbatch does, and print the job number. The script is read from a
file, from --wrap or from stdin. It is stored with the job, and runs once, on the first node. In the
script, use srun to start tasks on all nodes.

Options are read from the command line, SBATCH_* environment variables and #SBATCH lines, in that
order of precedence. Each Slurm option is either supported, rejected, or ignored as site-specific.
An ignored option causes a note if you run sbatch in a terminal.

To use the flags of 'muster submit', add lines such as '#MUSTER --max-restarts 5'. Like #SBATCH
lines, they must start in the first column and come before the first command. With
--container-image, the script and its steps run in that image, as under Pyxis.

With --test-only, the command prints when the job would start if every job used its whole time limit.

The job is requeued after a lost host or a preemption, unless you specify --no-requeue. Other Muster
commands, such as 'muster logs' and 'muster explain', also accept the job number.`,
		Example: `  muster sbatch --wait --output hello.out hello.sbatch
  muster sbatch --time 10 --wrap 'srun hostname'
  muster sbatch --nodes 2 --gres gpu:8 train.sbatch`,
	}, syntax{options: slurm.SbatchOptions, hasProgram: true}, runSbatch)
}

func runSbatch(k *call) error {
	name, script, err := k.readScript()
	if err != nil {
		return err
	}
	// Later settings override earlier ones. Pyxis is Slurm's plugin for containers.
	given := slices.Concat(
		slurm.PyxisVariables(os.LookupEnv), script.Settings, slurm.SbatchVariables(os.LookupEnv), k.given)
	if _, err := given.Check(); err != nil {
		return err
	}
	s, err := translate(name, script, given, k.args)
	if err != nil {
		return err
	}
	k.holdWarnings()
	defer k.releaseWarnings()
	return k.Connect(func(cluster *client.Cluster) error {
		job, generation, err := s.submit(k, cluster)
		if err != nil {
			return err
		}
		switch {
		case given.Has("test-only"):
		case given.Has("parsable"):
			fmt.Fprintln(k.cmd.OutOrStdout(), generation)
		case !given.Has("quiet"):
			fmt.Fprintln(k.cmd.OutOrStdout(), "Submitted batch job", generation)
		}
		s.printNotes(k)
		if !given.Has("wait") || given.Has("test-only") {
			return nil
		}
		ctx, cancel := k.IfTimeoutGiven(k.cmd.Context(), k.cmd)
		defer cancel()
		return withExitCode(awaitJob(ctx, cluster, job, generation))
	})
}

// readScript reads the script from --wrap, a file or the standard input. name is "wrap", the file's
// path or "sbatch", respectively. The arguments of the script remain in k.args.
func (k *call) readScript() (name string, _ slurm.Script, _ error) {
	if wrap, isGiven := k.given.Last("wrap"); isGiven {
		if len(k.args) > 0 {
			return "", slurm.Script{}, wrap.Errorf("it cannot be combined with a script or arguments: "+
				"put %.80q inside its quotes", k.args[0])
		}
		return "wrap", slurm.WrapScript(wrap.Value), nil
	}
	name = "sbatch"
	origin := "(standard input)"
	from := k.cmd.InOrStdin()
	if len(k.args) > 0 {
		file, err := os.Open(k.args[0])
		if err != nil {
			return "", slurm.Script{}, fmt.Errorf("%w %s: %w", slurm.ErrOpen, k.args[0], errors.Unwrap(err))
		}
		defer file.Close()
		origin = k.args[0]
		from = file
		k.args = k.args[1:]
		name, err = filepath.Abs(origin)
		if err != nil {
			name = origin
		}
	}
	text, err := io.ReadAll(io.LimitReader(from, client.MaxScript+1))
	if err != nil {
		return "", slurm.Script{}, fmt.Errorf("cannot read the script: %w", err)
	}
	if len(text) > client.MaxScript {
		return "", slurm.Script{}, fmt.Errorf("%s: the script is too large, at more than %d KiB: move its data to another file",
			origin, client.MaxScript>>10)
	}
	script, err := slurm.ReadScript(origin, string(text))
	return name, script, err
}
