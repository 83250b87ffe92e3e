package specflags

import (
	"os"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

// Program has the flags that describe how hosts run a program.
type Program struct {
	env, secrets []string
	cwd, ready   string
	devices      uint32
	masterPort   uint16
	mpi          bool
	signalTo     signalTo
	mpirun, jax  bool
	noTorchrun   bool
	image        imageFlags
}

func (f *Program) Register(cmd *cobra.Command) {
	flagdef.Variables(cmd, &f.env, "env", nil, "environment variable NAME=value for the program; may be repeated",
		basicsHelp.At(20), needsProgram)
	flagdef.Names(cmd, &f.secrets, "secret-env", nil,
		"name of an environment variable to pass to the program and store encrypted; may be repeated",
		needsProgram)
	flagdef.TextOf(parse.ReadRemoteDirectory)(cmd, &f.cwd, "cwd", "",
		"working directory of the program (default: the host agent's working directory)", filesHelp.At(20), needsProgram)
	flagdef.Choice(cmd, &f.ready, "ready", "start",
		"event that marks a rank as ready: start (the program has started), or join (it has joined through the SDK)",
		NotForShell.At(240), needsProgram)
	flagdef.Uint32(cmd, &f.devices, "devices", 0,
		"number of GPUs per rank, where each rank sees only its own GPUs in CUDA_VISIBLE_DEVICES; "+
			"use --gpus for programs written for torchrun",
		resourcesHelp.At(40), needsProgram)
	flagdef.Uint16(cmd, &f.masterPort, "master-port", 0,
		"port on which the other ranks reach rank 0 (MASTER_PORT); 0 picks a free port", needsProgram)
	flagdef.Var(cmd, &f.signalTo, "signal-to", signalToUsage, NotForShell.At(220), needsProgram)
	flagdef.Bool(cmd, &f.mpi, "mpi", false, mpiUsage, NotForShell.At(260), needsProgram)
}

// Exec returns the program after --, or else the entry point of the image. Without either it
// returns nil, and refuses each flag of cmd that needs a program, also those of other groups.
func (f *Program) Exec(cmd *cobra.Command, command []string) (*musterv1.Exec, error) {
	image, err := f.image.describe(cmd)
	switch {
	case err != nil:
		return nil, err
	case image != nil && len(command) == 0:
		command = []string{""} // an empty program stands for the entry point
	case cmd.ArgsLenAtDash() < 0:
		if flag := needsProgram.FirstGiven(cmd.Flags()); flag != nil {
			return nil, parse.Usagef("--%s needs a program: give it after --, with its arguments", flag.Name)
		}
		return nil, nil
	case len(command) == 0 || command[0] == "":
		return nil, parse.Usagef("give a program after --, with its arguments")
	}
	exec, err := f.Describe(cmd, command)
	if err != nil {
		return nil, err
	}
	exec.Image = image
	return exec, nil
}

// Describe builds an Exec from a command and the flags. For `world update`, command[0] may be
// empty, which keeps the world's program.
func (f *Program) Describe(cmd *cobra.Command, command []string) (*musterv1.Exec, error) {
	switch {
	case f.ready != "start" && f.ready != "join":
		return nil, parse.Usagef("--ready %q: give start or join", f.ready)
	case f.cwd != "" && !path.IsAbs(f.cwd):
		return nil, parse.Usagef("--cwd %q: give an absolute path, since it applies to every host", f.cwd)
	}
	variables, err := parse.Variables(f.env)
	if err != nil {
		return nil, err
	}
	secrets, err := f.readSecrets()
	if err != nil {
		return nil, err
	}
	exec := &musterv1.Exec{
		Program: command[0], Args: command[1:], Variables: variables, Secrets: secrets, WorkingDirectory: f.cwd,
		ReadyJoin: f.ready == "join", DevicesPerProc: f.devices, MasterPort: uint32(f.masterPort),
		SignalTo: musterv1.Exec_SignalTo(f.signalTo), Mpirun: f.mpirun, Jax: f.jax, NoTorchrun: f.noTorchrun,
	}
	f.applyMPI(cmd, exec)
	warnOverridden(cmd, exec)
	return exec, nil
}

// readSecrets returns the variables of this process that --secret-env names.
func (f *Program) readSecrets() (secrets []*musterv1.SecretVariable, _ error) {
	for _, name := range f.secrets {
		if name == "MUSTER_TOKEN" {
			return nil, parse.Usagef("--secret-env %s: that variable is reserved for the rank's credential; use another name", name)
		}
		value, ok := os.LookupEnv(name)
		if !ok {
			name, _, _ = strings.Cut(name, "=") // the error must not show a value
			return nil, parse.Usagef("--secret-env %s: export the variable, and specify only its name", name)
		}
		secrets = append(secrets, &musterv1.SecretVariable{Name: name, Value: append([]byte{}, value...)})
	}
	return secrets, nil
}

// RegisterStartup declares the flags that are fixed at creation, so that `world update` lacks them.
func (f *Program) RegisterStartup(cmd *cobra.Command) {
	f.image.register(cmd)
	flagdef.Bool(cmd, &f.mpirun, "mpirun", false,
		"run the program only on rank 0, and reserve the other ranks for the processes that it launches with Open MPI's mpirun",
		NotForShell.At(270), needsProgram)
	flagdef.Bool(cmd, &f.jax, "jax", false,
		"set the environment variables that let you call jax.distributed.initialize() without arguments", needsProgram)
	flagdef.Bool(cmd, &f.noTorchrun, "no-torchrun", false,
		"do not set RANK, LOCAL_RANK or the other torchrun variables; use this for a program that starts its own workers",
		needsProgram)
}

const mpiUsage = "start the ranks as a single MPICH, Intel MPI or MVAPICH job; required for scripts and mpi4py " +
	"(default: on if the program is linked against one of these libraries)"

// applyMPI sets Exec.Mpi only if --mpi was given, since hosts decide otherwise.
func (f *Program) applyMPI(cmd *cobra.Command, exec *musterv1.Exec) {
	if cmd.Flags().Changed("mpi") {
		exec.Mpi = new(f.mpi)
	}
}
