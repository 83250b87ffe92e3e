package specflags

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

var (
	// launchers are programs that start workers, and set variables such as RANK for them.
	launchers = []string{"torchrun", "accelerate", "deepspeed", "mpirun", "mpiexec"}
	// launcherCall matches a launcher after a wrapper, or in a line for a shell. It omits the words
	// that are also values of options, as in "--strategy deepspeed".
	launcherCall = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`[\s/;&](torchrun|accelerate launch|torch\.distributed\.(run|launch))\s`)
	})
)

// NoteOwnWorkers prints a note if a job has a single rank with several GPUs: the user probably
// wants either --no-torchrun or a rank for each GPU. The spec must have its final size.
func NoteOwnWorkers(cmd *cobra.Command, spec *musterv1.WorldSpec) {
	exec := spec.GetExec()
	gpus := max(spec.GetResources().GetGpus(), exec.GetDevicesPerProc())
	hasDecided := cmd.Flags().Changed("no-torchrun") // --no-torchrun=false also silences the note
	if gpus < 2 || fsm.MaxSize(spec) != 1 || hasDecided || ignoresTorchrun(exec) {
		return
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "muster: note: this job has one rank with %d GPUs; "+
		"add --no-torchrun if the program starts its own workers, as Lightning does, "+
		"or use --procs %d --gpus 1 for one rank per GPU\n", gpus, gpus)
}

// ignoresTorchrun reports whether a command plainly works with or without torchrun's variables.
func ignoresTorchrun(exec *musterv1.Exec) bool {
	if exec.GetMpirun() || exec.GetJax() || slices.Contains(launchers, path.Base(exec.GetProgram())) {
		return true
	}
	return launcherCall().MatchString(" " + strings.Join(exec.GetArgs(), " ") + " ")
}
