package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// TestUpgrade_PoolWork: the work of the release goes through the whole upgrade, and then completes.
func TestUpgrade_PoolWork(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
	c.access.SecretFile = tlsconf.UserSecretPath()
	w, dir := newPoolWork(t, c, "pool", t.TempDir()), t.TempDir()
	agent := w.startHost(old, dir, "--keep", "2m")
	w.begin(old)
	c.roll(Binary(t))
	w.requireWhole()
	c.beginNewRules()
	agent.Kill()
	agent = w.startHost(Binary(t), dir)
	w.requireWhole()
	w.release()
	w.finish()
	require.Contains(t, w.run("logs TEAM-train/0"), "attempt 2 ", "the upgrade has restarted the program")
	require.Zero(t, agent.Stop())
}

// TestUpgrade_BatchWork: a step of the release goes through the whole upgrade. Its script then
// starts another step under the new agent. Held and deferred jobs go on waiting.
func TestUpgrade_BatchWork(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
	c.access.SecretFile = tlsconf.UserSecretPath()
	w := newBatchWork(t, c, "batch", t.TempDir())
	agent := startInstalledAgent(t, c, old, "batch", "--slots", "8", "--advertise", "127.0.0.1")
	w.begin(old)
	w.beginDeferredWork(old)
	c.roll(Binary(t))
	w.requireWhole()
	c.beginNewRules()
	agent.reload(Binary(t))
	w.requireWhole()
	w.requireDeferredWork()
	w.release()
	w.finish()
	require.Contains(t, w.run("logs "+w.scripts()[0]), "holds", "the upgrade has restarted the script")
	require.Contains(t, w.run("logs TEAM-stored/0"), "attempt 2 ", "the upgrade has restarted the program")
	require.Zero(t, agent.Stop())
}

// TestUpgrade_Allocation: an allocation of the release goes through the whole upgrade. Then the old
// and the new srun start steps in it.
func TestUpgrade_Allocation(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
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

// TestUpgrade_ContainerIsAdopted: a new agent runs a command and the next attempt in a container
// that the release has built.
func TestUpgrade_ContainerIsAdopted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	need.Containers(t)
	c := OneServer(t, "--lease", "10s")
	agent := startInstalledAgent(t, c, old, "a")
	c.create(t, "w", 1, "echo $MUSTER_ATTEMPT >>/marker; echo $(cat /marker); exec sleep 1000",
		"--image", imageOfLinksToUsr(t), "--mount", "/usr:ro")
	c.logsShow("inside 1", "w/0")
	agent.reload(Binary(t))
	c.awaitExec("w")
	require.Equal(t, "inside\n1", c.must("exec", "w", "--", "cat", "/marker"))
	c.must("world", "restart", "w", "--all")
	c.logsShow("inside 1 2", "w/0")
	require.Zero(t, agent.Stop())
}
