package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestSlurm runs the job scripts of deploy/examples/slurm in a real Slurm.
func TestSlurm(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("run it as root, with Slurm")
	}
	// Slurm's programs look for a cluster before they print even their version.
	need.Command(t, "install slurm-wlm, munge, iproute2 and procps", "bash", "-c", "hash slurmctld slurmd srun munged ip pkill hostname")
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	script, err := os.ReadFile("testdata/slurm.sh")
	require.NoError(t, err)
	dir := t.TempDir()
	checkout(t, root, dir)
	t.Log(enter(t, dir, string(script)))
}
