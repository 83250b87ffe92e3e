package process

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// TestUpgrade_Allocation: an allocation of the release goes through the whole upgrade. Then the old
// and the new srun start steps in it.
func TestUpgrade_Allocation(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	if !strings.Contains(printed(t, exec.Command(old, "--help")), "\n  salloc ") {
		t.Skip("it needs a release with version 5: make test-upgrade FROM=v1.4.0")
	}
	c := releasedCluster(t)
	c.access.SecretFile = tlsconf.UserSecretPath()
	w := newBatchWork(t, c, "batch", t.TempDir())
	agent := startInstalledAgent(t, c, old, "batch", "--advertise", "127.0.0.1")
	w.addMember()
	number := w.allocate(old)
	c.roll(Binary(t))
	c.beginNewRules()
	agent.reload(Binary(t))
	c.awaitSession("batch-held-" + number)
	w.requireAllocation()
	for _, binary := range []string{old, Binary(t)} {
		require.Equal(t, number, w.slurm(binary, "srun --jobid "+number+" printenv SLURM_JOB_ID"))
	}
	require.Zero(t, agent.Stop())
}
