package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestRestore_RunsNothingAgain: an array and a job that depends on it run to their ends after a
// backup. The same cluster keeps those ends. A new one holds both jobs until their release.
func TestRestore_RunsNothingAgain(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	dir := t.TempDir()
	runs := func() int {
		text, _ := os.ReadFile(filepath.Join(dir, "runs"))
		return strings.Count(string(text), "\n")
	}
	submit := func(flags ...string) {
		c.must(append(append([]string{"submit", "--export", "NONE", "--cwd", dir}, flags...), "--", "sh", "-c", "echo >>runs")...)
	}
	submit("--name", "sweep", "--array", "0-2")
	submit("--name", "report", "--after", "sweep")
	file := filepath.Join(t.TempDir(), "older.state")
	c.must("state", "save", file)
	agent, _ := startHost(t, c, "a")
	c.must("wait", "report", "--timeout", "1m")

	_, effects := c.plan(t, file)
	require.Contains(t, c.must("state", "restore", file, "--yes"), "stay ended: 2.")
	for name, effect := range effects {
		require.Equal(t, "stays ended", effect.Outcome, name)
	}
	c.must("wait", "sweep", "report")
	require.Contains(t, c.must("release", "--restored"), "Released 0 jobs.")

	c.loseAll()
	c.Leader()
	_, effects = c.plan(t, file)
	require.Len(t, effects, 4, "the three tasks and the report")
	for name, effect := range effects {
		require.Equal(t, "held", effect.Outcome, name)
	}
	require.Contains(t, c.must("state", "restore", file, "--yes"), "may have run after the backup: 2.")
	newPlannedJob(t, c, "later").await("Live", 2) // the held jobs would have come first
	c.must("cancel", "later")
	require.Contains(t, c.must("explain", "sweep"), "is held after a restore")
	require.Equal(t, 4, runs())
	require.Contains(t, c.must("release", "--restored"), "Released 2 jobs.")
	c.must("wait", "report", "--timeout", "1m")
	require.Equal(t, 8, runs())
	require.Zero(t, agent.Stop())
}
