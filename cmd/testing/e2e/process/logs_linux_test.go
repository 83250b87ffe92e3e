package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

const awaitFile = `await() { until [ -e $DIR/$1 ]; do sleep 0.05; done; }; `

// logsShow waits until the output of `muster logs` matches.
func (c *Cluster) logsShow(want string, args ...string) {
	c.t.Helper()
	require.EventuallyWithT(c.t, func(t *assert.CollectT) {
		_, out, _ := c.Muster(append([]string{"logs"}, args...)...)
		require.Regexp(t, want, out)
	}, patience, 200*time.Millisecond, "%v", args)
}

// TestLogs_GoWithTheirWorld: the world is deleted while its host is away, and the server restarts.
func TestLogs_GoWithTheirWorld(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	a, state := startHost(t, c, "a")
	for _, world := range []string{"displaced", "deleted"} {
		c.create(t, world, 1, "echo text")
		c.wait(t, 0, world, "completed")
	}
	require.Zero(t, a.Stop())
	c.must("cluster", "set", "ended-worlds=1")
	c.must("world", "delete", "deleted")
	require.Zero(t, c.Servers[0].Stop())
	c.Servers[0].Start()
	c.WaitReady()
	startHost(t, c, "a", "--state-dir", string(state))
	isGone := func(world string) func() bool {
		return func() bool {
			_, err := os.Stat(filepath.Join(string(state), "logs", world))
			return os.IsNotExist(err)
		}
	}
	c.Eventually("the logs of the deleted world to go", isGone("deleted"))
	require.Equal(t, "text", c.must("logs", "displaced/0", "--state-dir", string(state)))
	c.must("cluster", "set", "retention=1s", "history=1s")
	c.Eventually("the other world to leave the history", isGone("displaced"))
}

func TestLogs_FollowedAfterTheirDeletion(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	_, state := startHost(t, c, "a")
	dir := c.create(t, "w", 1, awaitFile+"echo first; await deleted; echo second")
	follower := Start(t, "follower", "logs", "w/0", "-f", "--servers", c.Addresses())
	c.Eventually("the follower", func() bool { return strings.Contains(follower.Log(), "first") })
	require.NoError(t, os.RemoveAll(filepath.Join(string(state), "logs")))
	touch(t, dir, "deleted")
	require.Zero(t, follower.Ended())
	const again = `\[muster: the log is incomplete: it was deleted.*\n(first\n)?(muster: .*\n)*second\n$`
	require.Regexp(t, again, follower.Log())
	c.logsShow(again, "w/0", "--state-dir", string(state))
}

// TestLogs_DiskIsFull: the disk is full twice, the second time until the rank fails.
func TestLogs_DiskIsFull(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	disk := mount(t, "tmpfs", "tmpfs", "size=512k")
	c := OneServer(t)
	a, state := startHost(t, c, "a", "--log-dir", disk)
	dir := c.create(t, "w", 1, awaitFile+`echo first; await full; seq 20000; await free; echo goes on
await again; seq 200000; echo the reason; exit 3`)
	c.logsShow("^first\n$", "w/0")
	ballast := fill(t, disk, 0)
	touch(t, dir, "full")
	const begins = `\[muster: the log is incomplete from here on.*\]\n`
	c.logsShow("^"+begins+"$", "w/0", "-n", "1")
	c.logsShow(begins+"$", "w/0", "--log-dir", disk)

	require.NoError(t, os.Remove(ballast))
	touch(t, dir, "free")
	const gap = begins + `\[muster: \d+ bytes of output are lost here: no space left on device\]\n[\d\n]+`
	c.logsShow(`^first\n[\d\n]+`+gap+"\n20000\ngoes on\n$", "w/0")

	touch(t, dir, "again")
	c.wait(t, 0, "w", "ended")
	require.Regexp(t, `(?s)the log is incomplete: no space left on device.*200000\n[ |]*the reason`, c.must("explain", "w"))
	require.Zero(t, a.Stop()) // the next agent has only the file
	a, _ = startHost(t, c, "a", "--log-dir", disk, "--state-dir", string(state))
	c.joined(a)
	c.logsShow(gap+"\n200000\nthe reason\n$", "w/0")
	c.logsShow("^the reason\n$", "w/0", "-n", "1")
	c.logsShow(`the reason\n$`, "w", "--around-failure")
	require.Zero(t, a.Stop())
}

// TestLogs_DoNotFillADisk: with default settings, the older of two large logs goes.
func TestLogs_DoNotFillADisk(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	disk := mount(t, "tmpfs", "tmpfs", "size=4m")
	c := OneServer(t)
	a, _ := startHost(t, c, "a", "--log-dir", disk)
	for _, world := range []string{"older", "newer"} {
		c.create(t, world, 1, "seq 200000")
		c.wait(t, 0, world, "completed")
	}
	c.Eventually("the older log to go", func() bool {
		logs, _ := filepath.Glob(filepath.Join(disk, "older", "*", "0.log"))
		return len(logs) == 0
	})
	require.Equal(t, "200000", c.must("logs", "newer/0", "-n", "1", "--log-dir", disk))
	require.Equal(t, "200000", c.must("logs", "older/0", "-n", "1"), "the servers have its end")
	require.Zero(t, a.Stop())
}

func TestLogs_OfRunOnAFullDisk(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	disk := mount(t, "tmpfs", "tmpfs", "size=64k")
	run := Start(t, "run", "run", "--log-dir", disk, "--quiet-ranks", "0", "--", "sh", "-c", "seq 100000; echo the reason")
	require.Equal(t, 1, run.Ended())
	log, err := os.ReadFile(filepath.Join(disk, "0.log"))
	require.NoError(t, err)
	const gap = `\[muster: the log is incomplete.*\n\[muster: \d+ bytes of output are lost here: no space.*\n`
	require.Regexp(t, `^1\n[\d\n]+`+gap+`[\d\n]+\nthe reason\n$`, string(log))
}
