package exe_test

import (
	"os"
	"path/filepath"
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
		"cp ./open x": exe.NoMPI, "sh -c cp~./open~x": exe.NoMPI, "nice sh -ec cp~a~b;./open": exe.OpenMPI,
	} {
		_, got := exe.WrappedMPI(userpath.FS{}, parse(line))
		assert.Equal(t, want, got, line)
	}
}

func TestScriptedMPI(t *testing.T) {
	t.Parallel()
	parse := exetest.Programs(t)
	for script, want := range map[string]exe.MPIFamily{
		"SEED=1 exec solver":                               exe.MPICH,
		"# it's fast\ncd \"$(dirname \"$0\")\"; ./open":    exe.OpenMPI,
		"D=bin\nif true; then nice \\\n \"$D/solver\"; fi": exe.MPICH,
		"echo \"took $(solver -n 1)\"":                     exe.MPICH,
		"x=`./open>log`":                                   exe.OpenMPI,
		"echo '$(solver)' # $(solver)":                     exe.NoMPI,
		"cp $(pwd) ./open":                                 exe.NoMPI,
		"sh inner.sh":                                      exe.MPICH,
		"cp ./open copy # ./open":                          exe.NoMPI,
		"FILES='a ./open'":                                 exe.NoMPI,
		"mpiexec.hydra sh -c 'cd .; ./open'":               exe.NoMPI,
		"sh job.sh":                                        exe.NoMPI,
	} {
		c := parse("sh -e job.sh")
		assert.NoError(t, os.WriteFile(filepath.Join(c.WorkingDirectory, "job.sh"), []byte(script), 0o644))
		assert.NoError(t, os.WriteFile(filepath.Join(c.WorkingDirectory, "inner.sh"), []byte("solver"), 0o644))
		_, got := exe.ScriptedMPI(userpath.FS{}, c)
		assert.Equal(t, want, got, script)
	}
}
