package process

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestHost_CopiedStateDirectory: a machine is a copy of another one, with the state directory of
// its agent. Under another name its agent is refused. With the same name and --take-over it
// replaces the original agent, which ends, since the two would otherwise take turns for ever.
func TestHost_CopiedStateDirectory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	first, dir := startHost(t, c, "machine-a")
	c.joined(first)
	key, err := os.ReadFile(filepath.Join(string(dir), "key"))
	require.NoError(t, err)
	copied := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(copied, "key"), key, 0o600))

	renamed, _ := startHost(t, c, "machine-b", "--state-dir", copied)
	require.Equal(t, 1, renamed.Ended())
	require.Contains(t, renamed.Log(), "host machine-b has the key of host machine-a, which is alive")
	require.True(t, first.Running())

	second, _ := startHost(t, c, "machine-a", "--state-dir", copied, "--take-over")
	require.Equal(t, 1, first.Ended())
	require.Contains(t, first.Log(), "another agent is host machine-a now")
	require.Contains(t, first.Log(), "--state-dir")
	dirRanks := c.create(t, "w", 2, "echo $$ > $DIR/$RANK.pid; sleep 1000")
	c.wait(t, 0, "w", "live")
	pids(t, c, dirRanks, 2)
	require.Equal(t, 1, strings.Count(second.Log(), "joined"), second.Log())
	require.Zero(t, second.Stop())
}

// TestHost_ReturnsAfterItsWorldHasEnded: a machine hangs until its world is evicted. When it is
// back, its agent ends what is left of the world.
func TestHost_ReturnsAfterItsWorldHasEnded(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	pooled, _ := startHost(t, c, "machine-a")
	reserved, _ := startHost(t, c, "machine-b", "--world", "w")
	c.joined(pooled, reserved)
	dir := c.create(t, "w", 4, `trap '' TERM; echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`, "--replace-after", "1s", "--grace", "1s")
	c.wait(t, 0, "w", "live")
	all := pids(t, c, dir, 4)
	for _, agent := range []*Program{pooled, reserved} {
		agent.Signal(syscall.SIGSTOP)
	}
	require.Contains(t, c.wait(t, 1, "w", "completed"), "was lost")
	for _, agent := range []*Program{pooled, reserved} {
		agent.Signal(syscall.SIGCONT)
	}
	requireGone(t, c, all)
	require.Equal(t, 1, reserved.Ended())
	require.Contains(t, reserved.Log(), "world w: a world has failed; see 'muster explain w'")
	c.create(t, "next", 2, "exit 0")
	c.wait(t, 0, "next", "completed")
	require.Zero(t, pooled.Stop())
}
