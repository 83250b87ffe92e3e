package keeper

import (
	"fmt"
	"time"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// wrappedTimeout bounds the search for an MPI program among the arguments of a wrapper. An
// argument may lead into a dead mount that the program never uses.
const wrappedTimeout = 500 * time.Millisecond

// guess describes the program of a command, as far as its files show. The guess skips a leading
// env(1), and for MPI also wrappers such as nice.
type guess struct {
	linked exe.MPIFamily
	python bool  // the program is Python, or a Python script
	stamp  Stamp // identifies the program's file and working directory, for standby
}

// guessProgram reads only files that the command will run. path is the file of Spec.Program, and
// line is the first line of that file.
func guessProgram(files userpath.FS, s Spec, path, line string) (g guess) {
	if s.MPI == nil && s.Standby == nil {
		return g
	}
	found := exe.Found{Command: s.command(), Path: path, Line: line}.FollowEnv(files)
	if s.MPI != nil {
		g.linked = found.LinkedMPI(files)
	}
	if s.Standby != nil {
		g.stamp = stampOf(files, found.Path, found.Args, found.WorkingDirectory)
		g.python = found.IsPython(files)
	}
	return g
}

// refuseLoneRanks returns an error if each rank of an MPI program would run alone, and succeed. A
// program that is linked against MPICH gets PMI. One behind a wrapper does not, since the variables
// of PMI change what Accelerate and Lightning do, and the wrapper may run those too.
func (k *process) refuseLoneRanks(linked exe.MPIFamily) error {
	s := k.spec
	if s.MPI == nil || s.Standby.parks() || linked == exe.MPICH {
		return nil
	}
	name := "this program"
	if linked == exe.NoMPI {
		name, linked = k.awaitWrappedMPI(s)
	}
	const text = "%s %s, so each rank would run alone as a job of size 1: use %s, or --mpi=false if that is intended"
	switch {
	case linked == exe.OpenMPI && s.MPI.Size > 1:
		return fmt.Errorf(text, name, "is linked against Open MPI", "--mpirun")
	case linked == exe.MPICH && s.MPI.IfLinked:
		return fmt.Errorf(text, name, "is an MPI program behind a wrapper", "--mpi")
	case linked == exe.EitherMPI && s.MPI.IfLinked:
		return fmt.Errorf(text, name, "does not show which MPI it uses", "--mpi for MPICH, --mpirun for Open MPI")
	}
	return nil
}

// awaitWrappedMPI searches a command and its script for an MPI program, and returns its quoted name
// and its family. It gives up after wrappedTimeout.
func (k *process) awaitWrappedMPI(s Spec) (string, exe.MPIFamily) {
	var name string
	var family exe.MPIFamily
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = userpath.As(s.User, nil, func(files userpath.FS) {
			name, family = exe.WrappedMPI(filesOf(s, files), s.command())
			if family == exe.NoMPI {
				name, family = exe.ScriptedMPI(filesOf(s, files), s.command())
			}
		})
	}()
	select {
	case <-done:
		return fmt.Sprintf("%.200q", name), family
	case <-time.After(wrappedTimeout):
		k.stuck = true
		_ = userpath.As(s.User, nil, func(userpath.FS) {}) // resets the dumpable flag, which the hung call has cleared
		return "", exe.NoMPI
	}
}
