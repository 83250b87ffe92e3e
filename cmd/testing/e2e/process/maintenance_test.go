package process

import (
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// untilEnd notes each start of a program, which completes when the file "end" appears.
const untilEnd = `echo x >>$DIR/starts; until [ -e $DIR/end ]; do sleep 0.1; done`

// The cluster has three servers, and loses its leader during the drain.
func TestDrain_WaitsForJobsWithoutRestart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	a, _ := startHost(t, c, "a", "--slots", "4")
	c.joined(a)
	dir := c.create(t, "plain", 1, untilEnd)
	script := strings.ReplaceAll(untilEnd, "$DIR", dir)
	c.create(t, "requeued", 1, script, "--requeue")
	c.must("sbatch", "-J", "batch", "-o", "/dev/null", "--wrap", script)
	c.create(t, "movable", 1, "exec sleep 600", "--restart", "all")
	c.shows(`^(RUNNING\n){4}$`, "squeue", "-h", "-o", "%T")
	b, _ := startHost(t, c, "b", "--slots", "4")
	t.Cleanup(func() { b.Stop() })
	c.joined(b)

	require.Regexp(t, `^Host a is draining\. Requeuing: movable\. Waiting for: batch\S*, plain, requeued\.$`, c.must("drain", "a", "--no-wait"))
	drain := Start(t, "drain", "drain", "a", "--servers", c.Addresses())
	c.Eventually("the list of jobs", func() bool { return strings.Contains(drain.Log(), "To stop them, add --yes") })
	c.Leader().Kill()
	c.shows(`movable\[0\]`, "hosts", "b")
	c.shows(`(?m)^a +draining +3/4 `, "hosts", "a")
	require.Contains(t, c.must("explain", "plain"), "its host a is draining, and waits for it to end")
	require.NotContains(t, drain.Log(), "is drained")

	c.inShell(t, dir, "touch end")
	require.Zero(t, drain.Ended())
	c.wait(t, 0, "plain", "completed")
	c.wait(t, 0, "requeued", "completed")
	c.inShell(t, dir, `test "$(cat starts | wc -l)" -eq 3`)
}

func TestDrain_StopsJobsOnlyOnRequest(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, longLease...)
	a, _ := startHost(t, c, "a")
	c.joined(a)
	occupy := func(name string) (dir string) {
		c.must("uncordon", "a")
		dir = c.create(t, name, 1, untilEnd)
		c.wait(t, 0, name, "live")
		return dir
	}

	occupy("typed")
	code, shown := c.onTerminal("", "drain", "a", "--timeout", "1s")
	require.NotZero(t, code, shown)
	require.Contains(t, shown, "Stop them now instead?")
	require.Contains(t, c.must("world", "get", "typed"), "Live")
	code, shown = c.onTerminal("y", "drain", "a")
	require.Zero(t, code, shown)
	require.Contains(t, shown, "Host a is drained. Stopped: typed.")

	occupy("flag")
	require.Equal(t, "Host a is drained. Stopped: flag.", c.must("drain", "a", "--yes"))

	occupy("late")
	c.must("drain", "a", "--no-wait")
	require.Contains(t, c.must("drain", "a", "--by", "1s"), "Host a is draining, and stops its remaining jobs in 1s. It will stop: late.")
	c.shows(`Stopped`, "world", "get", "late")

	// A script must not reboot a host that takes jobs again.
	dir := occupy("spared")
	drain := Start(t, "drain", "drain", "a", "--servers", c.Addresses())
	c.shows(`(?m)^a +draining `, "hosts")
	c.must("uncordon", "a")
	require.NotZero(t, drain.Ended())
	require.Contains(t, drain.Log(), "it was uncordoned meanwhile")
	c.inShell(t, dir, "touch end")
	c.wait(t, 0, "spared", "completed")
}

// The cluster has three servers, and loses its leader while the host is away.
func TestHosts_JobsWaitForAHostThatReboots(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	cpu, _ := startHost(t, c, "c", "--label", "partition=cpu")
	gpu, _ := startHost(t, c, "g", "--devices", "0", "--label", "partition=gpu", "--label", "gpu=H100")
	c.joined(cpu, gpu)
	c.must("cluster", "set", "default-partition=gpu")
	require.Zero(t, gpu.Stop())
	c.Leader().Kill()

	c.shows(`^g down\S*\n$`, "sinfo", "-h", "-p", "gpu", "-o", "%N %T")
	require.Regexp(t, `(?m)^Hosts: +2, 1 left;`, c.must("status"))
	dir := t.TempDir()
	c.must("sbatch", "-o", dir+"/default", "--wrap", "echo $SLURMD_NODENAME")
	c.must("sbatch", "-o", dir+"/model", "--gres", "gpu:h100:1", "--wrap", "echo $SLURMD_NODENAME")
	c.shows(`^(PENDING\n){2}$`, "squeue", "-h", "-o", "%T")
	c.shows(`host g is down`, "queue")

	gpu.Again()
	c.shows(`^$`, "squeue", "-h")
	c.inShell(t, dir, "grep -qx g default && grep -qx g model")
}

func TestHosts_OnlyAnOperatorRemovesACordonedHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, append([]string{"--retention", "1s"}, longLease...)...)
	broken, _ := startHost(t, c, "broken")
	sound, _ := startHost(t, c, "sound")
	c.joined(broken, sound)
	c.must("cordon", "broken", "--reason", "bad memory")
	c.refuses("its agent is running", "remove-host", "broken")
	require.Zero(t, broken.Stop())
	c.must("hosts", "sound")
	require.Zero(t, sound.Stop())
	c.Eventually("the end of the retention", func() bool { return !strings.Contains(c.must("hosts"), "sound") })

	broken.Again()
	c.joined(broken)
	require.Regexp(t, `(?m)^broken +cordoned .*bad memory`, c.must("hosts"))
	require.Zero(t, broken.Stop())
	require.Equal(t, "Host broken is removed.", c.must("remove-host", "broken"))
	c.refuses("there is no host", "hosts", "broken")
}

// Package systemd has the same test under the real unit.
func TestSystemd_RestartedHostKeepsItsRanks(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, longLease...)
	agent, await := startService(t, "host", "--state-dir", t.TempDir(), "--slots", "4", "--servers", c.Addresses())
	dir := c.create(t, "job", 1, untilEnd)
	await("STATUS=ranks: 1")
	c.wait(t, 0, "job", "live")
	agent.Signal(syscall.SIGQUIT)
	require.Zero(t, agent.Ended())
	agent.Again()
	c.joined(agent)
	c.inShell(t, dir, "touch end")
	c.wait(t, 0, "job", "completed")
	c.inShell(t, dir, `test "$(cat starts)" = x`)
	require.Zero(t, agent.Stop())
}
