package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestRestore_UndoneStopUsesNoRestart: programs are saving their work when a restore undoes their
// stop. Only their keepers still know of it, since the agent is killed and the servers are lost.
func TestRestore_UndoneStopUsesNoRestart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	agent, _ := startHost(t, c, "a", "--slots", "4")
	const script = `trap 'touch $DIR/asked; until [ -e $DIR/saved ]; do sleep 0.1; done; exit $CODE' TERM
echo $$ >> $DIR/runs; while :; do sleep 0.1; done`
	var jobs []*plannedJob
	for name, code := range map[string]string{"succeeds": "0", "fails": "143"} {
		dir := c.create(t, name, 1, script, "--restart", "all", "--max-restarts", "0", "--grace", "5m", "--env", "CODE="+code)
		j := &plannedJob{c, t, name, dir}
		j.await("Live", 1)
		jobs = append(jobs, j)
	}
	file := filepath.Join(t.TempDir(), "older.state")
	c.must("state", "save", file)
	for _, j := range jobs {
		c.must("world", "stop", j.name)
		c.Eventually("the stop signal", func() bool {
			_, err := os.Stat(filepath.Join(j.dir, "asked"))
			return err == nil
		})
	}
	agent.Kill()
	c.loseAll()
	c.Leader()
	c.must("state", "restore", file, "--yes")
	c.Leader().Kill()
	agent.Again()
	c.joined(agent)
	for _, j := range jobs {
		touch(t, j.dir, "saved")
		j.await("Pending", 1)
		c.must("release", j.name)
		j.await("Live", 2)
		require.Contains(t, c.history(j.name), "a restore has undone the stop")
	}
	require.Zero(t, agent.Stop())
}
