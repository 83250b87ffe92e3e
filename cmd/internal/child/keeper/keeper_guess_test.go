package keeper

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/exe/exetest"
	"muster/cmd/internal/sys/userpath"
	"muster/cmd/testing/need"
)

// withPrograms returns a function that sets a command of exetest.Programs.
func withPrograms(t *testing.T) func(s *Spec, line string) {
	parse := exetest.Programs(t)
	return func(s *Spec, line string) {
		c := parse(line)
		s.Program, s.Args, s.WorkingDirectory = c.Program, c.Args, c.WorkingDirectory
		s.Env = append(s.Env, c.Env...)
	}
}

func TestGuessProgram(t *testing.T) {
	t.Parallel()
	set, python := withPrograms(t), guess{python: true}
	for line, want := range map[string]guess{
		"python3 x": python, "bin/python3.13t": python, "./train": python, "env -uA --unset B C=1 python3": python,
		"pyenv/shims/python3": python, "env PATH=DIR/pyenv/shims ./train": python,
		"python-x": {}, "shims/python3": {}, "env PATH=DIR/shims ./train": {}, "./uv": {}, "./bare": {}, "env -u python3 true": {},
		"env A=1 solver": {linked: exe.MPICH}, "env --chdir=bin -- ./solver": {linked: exe.MPICH}, "./abi": {linked: exe.EitherMPI},
		"env -i bin/solver": {}, "env ./fifo": {}, "env -u": {},

		"nice solver": {linked: exe.MPICH}, "timeout -s KILL 1h stdbuf -o L solver": {linked: exe.MPICH}, "nice ./open": {linked: exe.OpenMPI},
		"taskset -c 0-3 numactl --membind 0 env A=1 nice -n 5 bin/solver": {linked: exe.MPICH},
		"nice": {}, "nice python3 solver": {}, "nice ./train solver": {}, "nice env -i bin/solver": {}, "true solver": {},

		"rpath": {linked: exe.MPICH}, "./link": {linked: exe.MPICH}, "nice runpath": {linked: exe.MPICH}, "./indirect": {}, "./loop": {},
		"env LD_LIBRARY_PATH=/absent:lib ./indirect": {linked: exe.MPICH},
	} {
		s := Spec{MPI: &MPI{}, Standby: &Standby{}}
		set(&s, line)
		found := exe.Find(userpath.FS{}, s.command())
		got := guessProgram(userpath.FS{}, s, found.Path, found.Line)
		got.stamp = Stamp{}
		assert.Equal(t, want, got, line)
	}
}

func TestLoneRanks_AreRefused(t *testing.T) {
	need.RealTime(t) // wrappedTimeout bounds the search
	t.Parallel()
	set := withPrograms(t)
	output := func(line string, mpi MPI) string {
		s := run(t, "", func(s *Spec) { s.MPI = &mpi; set(s, line) })
		return s.end().Failure
	}
	require.Regexp(t, `"solver" is an MPI program behind a wrapper, .*: use --mpi,`, output("true solver", MPI{IfLinked: true}))
	require.Contains(t, output("true ./abi", MPI{IfLinked: true}), "--mpi for MPICH, --mpirun for Open MPI")
	require.Contains(t, output("true solver", MPI{IfLinked: true, Rank: 1}), "use --mpi,")
	require.Empty(t, output("true solver", MPI{}))
}

func TestOverriddenByEnv(t *testing.T) {
	attempt := func(port, word string) Spec {
		return Spec{Program: "env", Args: []string{word, "python3"}, Env: []string{"MASTER_PORT=" + port, "SEED=1"}}
	}
	require.Empty(t, overriddenByEnv(attempt("1", "SEED=2"), attempt("2", "SEED=2")))
	require.Contains(t, overriddenByEnv(attempt("1", "MASTER_PORT=1"), attempt("2", "MASTER_PORT=1")), "MASTER_PORT")
}

func TestArgumentOnADeadMount_HoldsUpNoProgram(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	dead := need.DeadMount(t)
	s := run(t, "echo ran "+dead+"/data", func(s *Spec) { s.MPI = &MPI{IfLinked: true, Size: 2} })
	require.Zero(t, s.end().Code)
	require.Contains(t, s.log(), "ran")
}
