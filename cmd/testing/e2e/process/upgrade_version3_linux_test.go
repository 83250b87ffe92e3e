package process

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// clusterFromVersion3 is releasedCluster for tests of the features that v1.2.0 has added.
func clusterFromVersion3(t *testing.T) *Cluster {
	if !hasVersion3(t) {
		t.Skip("it needs a release with version 3: make test-upgrade FROM=v1.2.0")
	}
	return releasedCluster(t)
}

// TestUpgrade_PoolWork: the work of the release goes through the whole upgrade, and then completes.
func TestUpgrade_PoolWork(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), clusterFromVersion3(t)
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

// TestUpgrade_WaysInStayOpen: SSH and a command of the release work after each step.
func TestUpgrade_WaysInStayOpen(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), clusterFromVersion3(t)
	l, agent := newLaptop(t, c), startInstalledAgent(t, c, old, "a")
	c.create(t, "w", 1, "exec sleep 1000")
	c.awaitExec("w")
	w := startWindow(t, c, func(cmd *exec.Cmd) { cmd.Path = old }, "w", "-t", "--", "sh")
	w.answers(c, "n=7; echo began $n", "began 7")
	requireOpen := func(step string) {
		t.Helper()
		w.answers(c, "echo "+step+" $n", step+" 7")
		c.awaitExec("w")
		l.prints(t, "ssh w.muster printenv RANK", "0")
	}
	c.roll(Binary(t))
	requireOpen("rolled")
	c.beginNewRules()
	requireOpen("moved")
	agent.reload(Binary(t))
	requireOpen("reloaded")
}
