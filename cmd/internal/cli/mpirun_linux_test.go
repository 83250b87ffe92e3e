package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// playWithConda runs a script of testdata in new namespaces, after a prelude. CONDA names an
// environment.
func playWithConda(t *testing.T, conda, prelude, name string) {
	t.Helper()
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	script, err := os.ReadFile(filepath.Join("testdata", name))
	require.NoError(t, err)
	dir := t.TempDir()
	checkout(t, root, dir)
	t.Log(enter(t, dir, "CONDA='"+conda+"'\n"+prelude+"\n"+string(script)))
}

func TestMpirun_OpenMPI5(t *testing.T) {
	t.Parallel()
	conda := need.Conda(t, "ompi5")
	need.Command(t, "install iproute2", "ip", "-V")
	playWithConda(t, conda, "", "openmpi5.sh")
}

func TestJAX(t *testing.T) {
	t.Parallel()
	playWithConda(t, need.Conda(t, "jax"), "", "jax.sh")
}

func TestJAX_InSlurm(t *testing.T) {
	t.Parallel()
	conda := need.Conda(t, "jax")
	if os.Geteuid() != 0 {
		t.Skip("run it as root, with Slurm")
	}
	need.Command(t, "install slurm-wlm, munge, iproute2 and procps", "bash", "-c", "hash slurmctld slurmd srun munged ip pkill hostname")
	script, err := os.ReadFile("testdata/slurm.sh")
	require.NoError(t, err)
	start, _, found := strings.Cut(string(script), "report 'start of Slurm'")
	require.True(t, found)
	playWithConda(t, conda, start+"SRUN='srun -N 2 --ntasks-per-node 1 --cpus-per-task 2'", "jax.sh")
}
