package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

const (
	ignoresStops = `trap "" TERM; echo deaf; exec sleep 600`
	// graceIsCut is in the explanation of a world whose stop is bounded.
	graceIsCut = "whatever its grace"
)

// overrun lets a world that runs ignoresStops reach a time limit.
func (c *Cluster) overrun(world string) {
	c.t.Helper()
	c.shows("deaf", "logs", world)
	c.succeeds("world", "update", world, "--time", "1s")
	c.shows(`Status:\s+Stopping`, "world", "get", world)
}

func TestMaxGrace_CutsOnlyWorldsOfThePool(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	require.NotContains(t, c.succeeds("status"), "max-grace")
	startInstalledAgent(t, c, Binary(t), "a")
	code, _, errs := c.Muster("submit", "--name", "hog", "--grace", "24h", "--", "sh", "-c", ignoresStops)
	require.Zero(t, code, errs)
	require.Contains(t, errs, "--grace 24h0m0s is capped at the cluster's max-grace of 15m0s")
	own := Start(t, "own", "run", "--servers", c.Addresses(), "--world", "own", "--grace", "24h", "--log-dir", t.TempDir(),
		"--", "sh", "-c", ignoresStops)
	c.overrun("hog")
	c.overrun("own")
	require.Contains(t, c.succeeds("explain", "hog"), graceIsCut)

	c.succeeds("cluster", "transfer-leader")
	c.succeeds("cluster", "set", "max-grace=0")
	c.shows(`Status:\s+Failed`, "world", "get", "hog")
	require.NotContains(t, c.succeeds("explain", "own"), graceIsCut)
	require.Contains(t, c.succeeds("world", "get", "own"), "Stopping")
	c.succeeds("world", "stop", "own", "--grace", "100ms", "--wait")
	require.Equal(t, 124, own.Ended())
}

func TestMaxGrace_RunHasNone(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	run := Start(t, "run", "run", "--", Binary(t), "status", "-o", "json")
	require.Zero(t, run.Ended(), run.Log())
	require.Regexp(t, `(?i)"max_?grace_?ns":\s*"-1"`, run.Log())
}

// TestSurvivor_KeepsItsSlotAndGPU: the program or its child hangs in the kernel.
func TestSurvivor_KeepsItsSlotAndGPU(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, script := range map[string]string{"program": `test -e "$0"`, "child": `test -e "$0" & wait`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := OneServer(t, "--lease", "10s", "--stop-margin", "100ms")
			agent := startInstalledAgent(t, c, Binary(t), "a", "--devices", "0", "--check", "true")
			file := need.NewStuckFile(t)
			defer file.Release()
			c.succeeds("world", "create", "stuck", "--procs", "1", "--gpus", "1", "--", "sh", "-c", script, file.Path)
			file.Await()
			c.succeeds("world", "create", "next", "--procs", "1", "--gpus", "1", "--", "true")
			c.succeeds("world", "stop", "stuck", "--grace", "100ms")
			const isHeld = `1/2\s+1/1\s.*SIGKILL has not ended process \d+ of stuck\[0\]`
			c.shows(isHeld, "hosts")
			agent.reload(Binary(t))
			c.succeeds("world", "create", "other", "--procs", "1", "--gpus", "0", "--", "true")
			c.wait(t, 0, "other", "completed")
			c.shows(isHeld, "hosts")
			c.shows(`Status:\s+Pending`, "world", "get", "next")
			file.Release()
			c.wait(t, 0, "next", "completed")
			require.NotContains(t, c.succeeds("hosts"), "SIGKILL")
		})
	}
}
