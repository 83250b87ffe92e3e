package process

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// releaseFromVersion4 is oldRelease for tests of the features that v1.3.0 has added.
func releaseFromVersion4(t *testing.T) string {
	old := oldRelease(t)
	if !strings.Contains(printed(t, exec.Command(old, "--help")), "\n  sbatch ") {
		t.Skip("it needs a release with version 4: make test-upgrade FROM=v1.3.0")
	}
	return old
}

// TestUpgrade_BatchWork: a step of the release goes through the whole upgrade. Its script then
// starts another step under the new agent.
func TestUpgrade_BatchWork(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := releaseFromVersion4(t), releasedCluster(t)
	c.access.SecretFile = tlsconf.UserSecretPath()
	w := newBatchWork(t, c, "batch", t.TempDir())
	agent := startInstalledAgent(t, c, old, "batch", "--slots", "8", "--advertise", "127.0.0.1")
	w.begin(old)
	c.roll(Binary(t))
	w.requireWhole()
	c.beginNewRules()
	agent.reload(Binary(t))
	w.requireWhole()
	w.release()
	w.finish()
	require.Contains(t, w.run("logs "+w.scripts()[0]), "holds", "the upgrade has restarted the script")
	require.Contains(t, w.run("logs TEAM-stored/0"), "attempt 2 ", "the upgrade has restarted the program")
	require.Zero(t, agent.Stop())
}

// TestUpgrade_ContainerIsAdopted: a new agent runs a command and the next attempt in a container
// that the release has built.
func TestUpgrade_ContainerIsAdopted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := releaseFromVersion4(t)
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
