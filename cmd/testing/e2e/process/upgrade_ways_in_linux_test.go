package process

import (
	"os/exec"
	"testing"

	"muster/cmd/testing/need"
)

// TestUpgrade_WaysInStayOpen: SSH and a command of the release work after each step.
func TestUpgrade_WaysInStayOpen(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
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
