package process

import (
	"os/exec"
	"strings"
	"testing"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// TestUpgrade_LateGPUsUnderOldServers: a new agent with fewer GPUs and an unready fabric joins the
// servers of a release, and its GPUs are closed. The new rules then give the right reason.
func TestUpgrade_LateGPUsUnderOldServers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if !strings.Contains(printed(t, exec.Command(oldRelease(t), "--help")), "\n  seff ") {
		t.Skip("it needs a release with version 6: make test-upgrade FROM=v1.5.0")
	}
	c, gpus := releasedCluster(t), fakegpu.New(t, 2)
	gpus.Set(0, "fabric.state", "In Progress")
	h := newBootingHost(t, c, gpus, 2)
	h.reboot(1)
	c.shows(`GPU 0 is closed to new ranks`, "hosts")
	c.succeeds("submit", "--name", "train", "--gpus", "1", "--", "true")
	c.roll(Binary(t))
	c.beginNewRules()
	c.shows(`the NVSwitch fabric is not ready`, "hosts")
	gpus.Set(0, "fabric.state", "Completed")
	c.succeeds("wait", "train", "--timeout", "1m")
}
