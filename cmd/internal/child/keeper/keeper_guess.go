package keeper

import (
	"fmt"
	"time"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// wrappedTimeout bounds the search for an MPI program among the arguments of a wrapper. The search
// only serves a warning, and an argument may lead into a dead mount that the program never uses.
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

// warnOfLoneRanks warns in the output of rank 0 if each rank of an MPI program will run alone. A
// program that is linked against MPICH gets PMI, so it needs no warning.
func (k *process) warnOfLoneRanks(linked exe.MPIFamily) {
	s := k.spec
	if s.MPI == nil || s.MPI.Rank != 0 || s.Standby.parks() || linked == exe.MPICH {
		return
	}
	name := "this program"
	if linked == exe.NoMPI {
		name, linked = k.awaitWrappedMPI(s)
	}
	const text = "%s %s, so each rank runs alone as a job of size 1: use %s, or --mpi=false to hide this warning"
	warn := func(problem, remedy string) { warnProgram(k.files.stderr, fmt.Sprintf(text, name, problem, remedy)) }
	switch {
	case linked == exe.OpenMPI:
		warn("is linked against Open MPI", "--mpirun")
	case linked == exe.MPICH && s.MPI.IfLinked:
		warn("is an MPI program behind a wrapper", "--mpi")
	case linked == exe.EitherMPI && s.MPI.IfLinked:
		warn("does not show which MPI it uses", "--mpi for MPICH, --mpirun for Open MPI")
	}
}

// awaitWrappedMPI searches the arguments of a command for an MPI program, and returns its quoted
// name and its family. It gives up after wrappedTimeout.
func (k *process) awaitWrappedMPI(s Spec) (string, exe.MPIFamily) {
	var name string
	var family exe.MPIFamily
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = userpath.As(s.User, nil, func(files userpath.FS) {
			name, family = exe.WrappedMPI(filesOf(s, files), s.command())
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
