package exe_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/exe/exetest"
	"muster/cmd/internal/sys/userpath"
)

func TestWrappedMPI(t *testing.T) {
	t.Parallel()
	parse := exetest.Programs(t)
	for line, want := range map[string]exe.MPIFamily{
		"timeout 1h solver": exe.MPICH, "nice ./fifo ./open": exe.OpenMPI, "python3 -m mpi4py.run x": exe.EitherMPI,
		"sh -c python3~x;cd~bin&&./solver>out": exe.MPICH, `sh -c "$BIN"/solver`: exe.MPICH,
		"python3 x ./open": exe.NoMPI, "nice mpiexec.hydra solver": exe.NoMPI, "env -u solver true": exe.NoMPI,
	} {
		_, got := exe.WrappedMPI(userpath.FS{}, parse(line))
		assert.Equal(t, want, got, line)
	}
}
