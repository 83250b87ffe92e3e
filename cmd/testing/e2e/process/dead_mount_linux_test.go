package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestDeadMount_StallsNoNeighbour: each path of a user leads into a dead mount. The host goes on
// through an upgrade, a crash and a leader change, and each of those worlds names its path.
func TestDeadMount_StallsNoNeighbour(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dead := need.DeadMount(t)
	c := New(t, "--lease", "10s")
	agent := startInstalledAgent(t, c, Binary(t), "a", "--slots", "16", "--devices", "0", "--check", "true", "--user", "nobody")
	create := func(world string, args ...string) {
		c.succeeds(append([]string{"world", "create", world, "--procs", "1", "--gpus", "0"}, args...)...)
	}
	create("neighbour", "--", "sleep", "600")
	create("progress", "--", "sh", "-c", "ln -s "+dead+"/progress $MUSTER_PROGRESS; exec sleep 600")
	create("error", "--", "sh", "-c", "ln -s "+dead+"/error $TORCHELASTIC_ERROR_FILE; echo no data; exit 3")
	create("program", "--restart", "all", "--standby", "--", dead+"/program")
	create("path", "--env", "PATH="+dead+"/path:/bin", "--", "true")
	create("directory", "--gpus", "1", "--cwd", dead+"/directory", "--", "true")
	c.wait(t, 0, "neighbour", "live")
	incarnation := c.firstRank("neighbour").GetProc().GetIncarnation()
	c.shows(`(?s)exited with code 3.*`+dead+`/error": its file system does not respond\s+\| no data`, "explain", "error")
	c.shows(`does not respond .*a link to "`+dead+`/progress"`, "explain", "progress")

	agent.reload(Binary(t))
	agent.Kill()
	agent.Again()
	c.joined(agent.Program)
	c.Leader().Kill()
	for _, world := range []string{"program", "path", "directory"} {
		c.shows(`rank 0 cannot start: the file system of "`+dead+"/"+world, "explain", world)
	}
	c.succeeds("world", "stop", "directory", "progress", "--wait", "--grace", "1h")
	c.shows(dead+"/directory", "ps", "directory", "-o", "json")
	create("next", "--gpus", "1", "--", "true")
	c.wait(t, 0, "next", "completed")
	c.wait(t, 0, "neighbour", "live")
	require.Equal(t, incarnation, c.firstRank("neighbour").GetProc().GetIncarnation())
	require.Zero(t, agent.Stop())
	require.NotContains(t, agent.Log(), "cannot start ranks")
}

// TestUpgrade_OldKeepersHangInTheirStart: such a keeper has written no status, and reads no order.
func TestUpgrade_OldKeepersHangInTheirStart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	dead, isCalled := need.WatchedDeadMount(t)
	c := releasedServer(t, old, longLease...)
	agent := startInstalledAgent(t, c, old, "a", "--devices", "0", "--check", "true")
	c.succeeds("world", "create", "stuck", "--procs", "1", "--devices", "1", "--", dead+"/program")
	c.Eventually("a keeper to wait for the mount", isCalled)
	c.upgradeAtOnce()
	agent.reload(Binary(t))
	c.succeeds("world", "stop", "stuck")
	c.succeeds("world", "create", "next", "--procs", "1", "--devices", "1", "--", "true")
	c.wait(t, 0, "next", "completed")
	require.Zero(t, agent.Stop())
}
