package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// noteRun is a program that notes each of its runs.
const noteRun = `echo ran >> $DIR/runs`

func runsIn(dir string) []string {
	text, _ := os.ReadFile(filepath.Join(dir, "runs"))
	return strings.Fields(string(text))
}

// logs waits until the present run of a program has logged a text.
func (c *Cluster) logs(p *Program, text string) {
	c.t.Helper()
	c.Eventually(fmt.Sprintf("%s to log %q", p.name, text), func() bool { return strings.Contains(p.Log()[p.from:], text) })
}

// TestFrozen_DuringTheCheck: the agent is frozen between the order and the start, and another host
// completes the rank.
func TestFrozen_DuringTheCheck(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	gate := t.TempDir()
	check := fmt.Sprintf("touch %[1]s/checks; until [ -e %[1]s/open ]; do sleep 0.05; done", gate)
	agent, _ := startHost(t, c, "machine-a", "--check", check)
	dir := c.create(t, "w", 1, noteRun)
	c.Eventually("the check", func() bool { _, err := os.Stat(filepath.Join(gate, "checks")); return err == nil })
	agent.Signal(syscall.SIGSTOP)
	touch(t, gate, "open")
	c.lost("machine-a")
	other, _ := startHost(t, c, "machine-b")
	c.wait(t, 0, "w", "completed")
	require.Zero(t, other.Stop())
	agent.Signal(syscall.SIGCONT)
	c.logs(agent, "joined again")
	c.create(t, "next", 1, "true") // its order follows the stale one
	c.wait(t, 0, "next", "completed")
	require.Zero(t, agent.Stop())
	require.Len(t, runsIn(dir), 1)
	require.NotContains(t, agent.Log(), "rank started: rank=0 world=w\n")
}

// freezeKeepers freezes the two spare keepers of an agent.
func freezeKeepers(t *testing.T, c *Cluster, agent *Program) (wake func()) {
	t.Helper()
	var keepers []int
	c.Eventually("two spare keepers", func() bool {
		keepers = children(t, agent.run.PID())
		for _, pid := range keepers { // one that has not called exec yet would block the agent
			if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "rank-keeper\n" {
				return false
			}
		}
		return len(keepers) == 2
	})
	signal := func(s syscall.Signal) {
		for _, pid := range keepers {
			require.NoError(t, syscall.Kill(pid, s))
		}
	}
	signal(syscall.SIGSTOP)
	wake = sync.OnceFunc(func() { signal(syscall.SIGCONT) })
	t.Cleanup(wake)
	return wake
}

// awaitAccepted waits until an agent has begun to start a rank of the world w.
func awaitAccepted(c *Cluster, state hostDir) {
	c.t.Helper()
	c.Eventually("the log of the rank to be prepared", func() bool {
		_, err := os.Stat(filepath.Join(string(state), "logs", "w"))
		return err == nil
	})
}

// TestFrozen_Keeper: a keeper has its order, and wakes after the lease under which it got that.
func TestFrozen_Keeper(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const postponed = "the rank was not started within a lease"
	t.Run("the world has ended", func(t *testing.T) {
		t.Parallel()
		c := OneServer(t)
		agent, state := startHost(t, c, "machine-a")
		wakeKeepers := freezeKeepers(t, c, agent)
		dir := c.create(t, "w", 1, noteRun)
		awaitAccepted(c, state)
		agent.Signal(syscall.SIGSTOP)
		c.lost("machine-a")
		c.must("world", "stop", "w")
		c.wait(t, 0, "w", "ended")
		wakeKeepers()
		agent.Signal(syscall.SIGCONT)
		c.logs(agent, "joined again")
		require.Zero(t, agent.Stop())
		require.Empty(t, runsIn(dir))
	})
	t.Run("the rank is still wanted", func(t *testing.T) {
		t.Parallel()
		c := OneServer(t)
		agent, state := startHost(t, c, "machine-a")
		wakeKeepers := freezeKeepers(t, c, agent)
		dir := c.create(t, "w", 1, noteRun)
		awaitAccepted(c, state)
		c.Servers[0].Kill()
		c.logs(agent, "the lease of this host has ended")
		wakeKeepers()
		c.logs(agent, postponed)
		require.Empty(t, runsIn(dir))
		c.Servers[0].Start()
		c.wait(t, 0, "w", "completed")
		require.Len(t, runsIn(dir), 1)
		require.Zero(t, agent.Stop())
	})
}
