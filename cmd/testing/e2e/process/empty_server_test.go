package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// moveData restarts all servers, and renames the data directory of each from one suffix to another.
// A directory that is in the way is deleted.
func (c *Cluster) moveData(from, to string) {
	c.t.Helper()
	for _, s := range c.Servers {
		s.Kill()
	}
	for _, s := range c.Servers {
		require.NoError(c.t, os.RemoveAll(s.Dir+to))
		require.NoError(c.t, os.Rename(s.Dir+from, s.Dir+to))
		s.Start()
	}
}

// TestEmptyServers_StopNoJob: one agent runs on, one is restarted, and one has no ranks. All return
// to the old cluster, which also learns of an exit that has happened meanwhile.
func TestEmptyServers_StopNoJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, start := range map[string]func(testing.TB, ...string) *Cluster{"one server": OneServer, "three servers": New} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, "--lease", "10s")
			a, _ := startHost(t, c, "a")
			runs := newPlannedJob(t, c, "runs")
			runs.await("Live", 2)
			b, _ := startHost(t, c, "b")
			ends := newPlannedJob(t, c, "ends", "--restart", "all")
			ends.await("Live", 2)
			idle, _ := startHost(t, c, "idle", "--label", "is=idle")
			c.joined(idle)

			b.Kill()
			c.moveData("", ".kept")
			b.Again()
			c.awaitAlarm("hosts wait with the ranks of another cluster, so this one may have lost its data (a, b)")
			c.Eventually("the idle host to join", func() bool { return strings.Contains(idle.Log(), "joined again") })
			ends.exit(0, 0)
			ends.exit(1, 0)

			c.moveData(".kept", "")
			ends.await("Completed", 2)
			newPlannedJob(t, c, "later", "--on", "is=idle").await("Live", 2)
			require.Len(t, runs.running(), 2)
			runs.complete()
			for _, agent := range []*Program{a, b, idle} {
				require.Zero(t, agent.Stop())
			}
		})
	}
}

// TestEmptyServers_RestoredOrDeclaredNew: the two other ends of the wait. The backup is one that
// the server has taken by default, after a revocation.
func TestEmptyServers_RestoredOrDeclaredNew(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	saves := filepath.Join(c.Servers[0].Dir, "saves", "*.state")
	awaitSaves := func(n int) (files []string) {
		c.Eventually("a backup", func() bool {
			files, _ = filepath.Glob(saves)
			return len(files) == n
		})
		return files
	}
	awaitSaves(1)
	agent, _ := startHost(t, c, "a")
	job := newPlannedJob(t, c, "job")
	job.await("Live", 2)
	c.must("access", "add", "ann", "--role", "reader", "--lasting")
	c.must("access", "revoke", "ann")
	file := filepath.Join(t.TempDir(), "last.state")
	require.NoError(t, os.Rename(awaitSaves(2)[1], file))

	c.loseAll()
	c.awaitAlarm("'muster alarm release --new-cluster'")
	require.NotContains(t, c.must("state", "restore", file, "--yes"), "valid again: 1")
	c.Eventually("the host to return", func() bool { return strings.Contains(agent.Log(), "joined again") })
	require.NotContains(t, c.must("alarm", "list"), "another cluster")
	job.await("Live", 2)
	require.Len(t, job.running(), 2)

	c.loseAll()
	c.awaitAlarm("another cluster")
	c.must("alarm", "release", "--new-cluster")
	c.Eventually("the programs to end", func() bool { return len(job.running()) == 0 })
	newPlannedJob(t, c, "new").await("Live", 2)
	require.Zero(t, agent.Stop())
}

// TestServer_DefaultDataDir: the working directory counts only if it has the data.
func TestServer_DefaultDataDir(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	state, here, there := t.TempDir(), t.TempDir(), t.TempDir()
	dataDirFrom := func(dir string) string {
		cmd := exec.Command(Binary(t), "server", "--check", "--listen", "127.0.0.1:0")
		cmd.Dir, cmd.Env = dir, []string{"HOME=" + state, "XDG_STATE_HOME=" + state}
		out, _ := cmd.CombinedOutput() // the plan has the directory, whatever the check finds
		return string(out)
	}
	require.Contains(t, dataDirFrom(here), filepath.Join(state, "muster", "n1.muster"))
	require.Contains(t, dataDirFrom(there), filepath.Join(state, "muster", "n1.muster"))
	require.NoError(t, os.Mkdir(filepath.Join(here, "n1.muster"), 0o700))
	require.Contains(t, dataDirFrom(here), filepath.Join(here, "n1.muster"))
}
