package specflags

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Resources determines what the ranks of a world get besides their slots, and for how long.
type Resources struct {
	gpus   uint32
	cpus   parse.CPUs
	memory parse.Memory
	time   parse.TimeLimit
	warn   string

	processes uint32
}

// Register declares the flags. defaultGPUs and defaultLimit describe two defaults in the help.
func (f *Resources) Register(cmd *cobra.Command, defaultGPUs, defaultLimit string) {
	flagdef.Uint32(cmd, &f.gpus, "gpus", 0, "number of GPUs per rank; "+
		"as under torchrun, a rank sees all of the job's GPUs on its host and selects one by LOCAL_RANK (default: "+defaultGPUs+")",
		resourcesHelp.At(10), ShortHelp.At(30), needsProgram)
	flagdef.Var(cmd, &f.cpus, "cpus", "CPUs per rank, such as 4, 0.5 or 500m; enforced on hosts with cgroups (default: "+defaultLimit+")",
		resourcesHelp.At(20), ShortHelp.At(40), needsProgram)
	flagdef.Var(cmd, &f.memory, "memory", "memory per rank, such as 16G; hosts with cgroups kill a rank that exceeds it "+
		"(default: "+defaultLimit+")",
		resourcesHelp.At(30), ShortHelp.At(50), needsProgram)
	flagdef.Uint32(cmd, &f.processes, "max-processes", 0, "maximum number of processes and threads per rank; "+
		"hosts with cgroups kill a rank that exceeds it (default: the host's limit)",
		resourcesHelp.At(50), needsProgram)
	flagdef.Var(cmd, &f.time, "time",
		"limit on the total running time of all attempts, such as 4h or 1-12:00:00 (default: "+defaultLimit+")",
		timeHelp.At(10), ShortHelp.At(60), needsProgram)
	flagdef.Text(cmd, &f.warn, "warn", "",
		"signal to send before the time limit, and how far in advance to send it, such as USR1@5m",
		timeHelp.At(20), NotForShell.At(80), needsProgram)
}

// Apply checks the flags and adds them to the spec of a world, which has its program and shape.
func (f *Resources) Apply(cmd *cobra.Command, spec *musterv1.WorldSpec) (err error) {
	if spec.GetExec() == nil {
		return nil // Program.Exec has refused these flags
	}
	given := cmd.Flags().Changed
	if err := f.checkAmounts(cmd); err != nil {
		return err
	}
	hasLimit := f.cpus != 0 || f.memory != 0 || f.processes != 0
	if given("gpus") || hasLimit {
		spec.Resources = &musterv1.Resources{
			MilliCpus: uint32(f.cpus), MemoryBytes: uint64(f.memory), MaxProcesses: f.processes,
		}
	}
	if given("gpus") {
		spec.Resources.Gpus = new(f.gpus)
	}
	spec.TimeLimitNs = int64(f.time)
	if given("warn") {
		spec.Warn, err = f.warning()
		if err != nil {
			return err
		}
	}
	noteDevices(cmd, spec) // suggests --gpus if ranks with --devices may share a host
	return nil
}

// checkAmounts checks the numbers of GPUs and of processes.
func (f *Resources) checkAmounts(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	switch {
	case given("gpus") && given("devices"):
		return parse.Usagef("--gpus and --devices exclude each other: give --gpus for programs that select their GPU by LOCAL_RANK, " +
			"or --devices if each rank must see only its own")
	case f.gpus > parse.MaxGPUs:
		return parse.Usagef("--gpus %d: specify at most %d; the number is per rank", f.gpus, parse.MaxGPUs)
	}
	return CheckMaxProcesses(f.processes)
}

// warning parses --warn. Without --time, the cluster checks --warn against the team's time limit.
func (f *Resources) warning() (*musterv1.TimeWarning, error) {
	name, text, found := strings.Cut(f.warn, "@")
	if !found {
		return nil, parse.Usagef("--warn %q: specify a signal and the time before the limit, such as USR1@5m", f.warn)
	}
	signal := ParseSignal(name)
	before, err := parse.Duration(text)
	switch {
	case !signal.canBeCaught():
		return nil, parse.Usagef("--warn %q: before the @, specify a signal that a program can handle, such as USR1", f.warn)
	case err != nil:
		return nil, parse.Usagef("--warn %q: %w", f.warn, err)
	case before <= 0:
		return nil, parse.Usagef("--warn %q: after the @, specify a duration above 0, such as 5m", f.warn)
	case f.time != 0 && before >= time.Duration(f.time):
		return nil, parse.Usagef("--warn %q: the duration must be less than the time "+
			"limit of %s", f.warn, render.LimitText(int64(f.time)))
	}
	return &musterv1.TimeWarning{Signal: uint32(signal), BeforeNs: int64(before)}, nil
}

// CheckMaxProcesses checks the value of --max-processes, which is also a flag of `muster host`.
func CheckMaxProcesses(n uint32) error {
	if n > fsm.MaxProcesses {
		return parse.Usagef("--max-processes %d: give at most %d", n, fsm.MaxProcesses)
	}
	return nil
}
