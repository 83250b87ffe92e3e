package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// lost waits until the lease of a host has ended.
func (c *Cluster) lost(machine string) {
	c.t.Helper()
	c.shows(`(?m)^`+machine+` +lost `, "hosts")
}

// TestHost_AgentIsKilledDuringAStop: the next agent reports how the ranks ended, also those that
// ended while there was no agent.
func TestHost_AgentIsKilledDuringAStop(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a")
	dir := c.create(t, "w", 2, `
trap 'touch $DIR/$RANK.asked; while ! [ -e $DIR/$RANK.end ]; do sleep 0.05; done; echo saved; exit 5' TERM
echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`)
	c.wait(t, 0, "w", "live")
	all := pids(t, c, dir, 2)
	c.succeeds("world", "stop", "w", "--grace", "30s")
	c.Eventually("the ranks to be asked to end", func() bool {
		asked, _ := filepath.Glob(filepath.Join(dir, "*.asked"))
		return len(asked) == 2
	})
	agent.Kill()
	touch(t, dir, "0.end")
	c.Eventually("rank 0 to end", func() bool { return !alive(all[0]) })
	c.lost("machine-a")
	agent.Again()
	c.joined(agent)
	touch(t, dir, "1.end")
	c.wait(t, 0, "w", "ended")
	out := historyWithExits(c, 2)
	require.Contains(t, out, "rank 0 ended: on machine-a: stopped: exited with code 5: saved")
	require.Contains(t, out, "rank 1 ended: on machine-a: stopped: exited with code 5: saved")
	require.Zero(t, agent.Stop())
}

// TestHost_AgentIsDeadBeforeAStop: the world ends without the host, and the next agent adds how the
// ranks ended.
func TestHost_AgentIsDeadBeforeAStop(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, lost := range map[string]bool{"lease runs": false, "lease has ended": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := OneServer(t)
			agent, _ := startHost(t, c, "machine-a")
			dir := c.create(t, "w", 2, `
trap 'echo saved; exit 5' TERM
echo $$ > $DIR/$RANK.pid; while ! [ -e $DIR/$RANK.end ]; do sleep 0.05; done; exit 6`)
			c.wait(t, 0, "w", "live")
			all := pids(t, c, dir, 2)
			agent.Kill()
			if lost {
				c.lost("machine-a")
			}
			c.succeeds("world", "stop", "w")
			touch(t, dir, "0.end")
			c.Eventually("rank 0 to end", func() bool { return !alive(all[0]) })
			c.wait(t, 0, "w", "ended")
			require.True(t, alive(all[1]), "the program did not outlive its agent")
			agent.Again()
			out := historyWithExits(c, 2)
			require.Contains(t, out, "rank 0 ended: on machine-a: stopped: exited with code 6")
			require.Contains(t, out, "rank 1 ended: on machine-a: stopped: exited with code 5: saved")
			require.Zero(t, agent.Stop())
		})
	}
}

// TestHost_AgentIsKilledBeforeItReportsAStart: the cluster does not know that the rank has started,
// and gives it a new incarnation when the lease of the host has ended. The first one ends before
// the next one starts.
func TestHost_AgentIsKilledBeforeItReportsAStart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	cut := t.TempDir()
	// The check runs between the order and the start. The servers end meanwhile, so that they do not
	// hear of the start.
	check := fmt.Sprintf("test -e %[1]s/done || { touch %[1]s/checked; while ! [ -e %[1]s/done ]; do sleep 0.05; done; }", cut)
	agent, _ := startHost(t, c, "machine-a", "--check", check)
	dir := c.create(t, "w", 1, `
trap 'sleep 0.5; echo "end $MUSTER_INCARNATION" >> $DIR/log; exit 0' TERM
! kill -0 "$(cat $DIR/pid)" || echo beside >> $DIR/log
echo $$ > $DIR/pid
echo "begin $MUSTER_INCARNATION" >> $DIR/log
while :; do sleep 0.1; done`, "--grace", "20s")
	began := func() []string {
		text, _ := os.ReadFile(filepath.Join(dir, "log"))
		return strings.Fields(string(text))
	}
	c.Eventually("the host to be checked", func() bool { _, err := os.Stat(filepath.Join(cut, "checked")); return err == nil })
	for _, s := range c.Servers {
		s.Kill()
	}
	touch(t, cut, "done")
	require.Eventually(t, func() bool { return len(began()) == 2 }, patience, 10*time.Millisecond)
	agent.Kill()
	for _, s := range c.Servers {
		s.Start()
	}
	c.lost("machine-a")
	agent.Again()
	c.wait(t, 0, "w", "live")
	c.Eventually("the rank to begin again", func() bool { return len(began()) >= 4 })
	log := began()
	require.Equal(t, []string{"begin", log[1], "begin", log[3]}, log, "a paused run gets no signal, and its successor finds it gone")
	require.NotEqual(t, log[1], log[3])
	require.Zero(t, agent.Stop())
}

// TestHost_ClusterIsNew: a cluster was built from nothing at the addresses of another one. It does
// not know the ranks that hosts still run, so they are asked to end, with their grace.
func TestHost_ClusterIsNew(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a")
	dir := c.create(t, "w", 2, `
trap 'sleep 0.5; touch $DIR/$RANK.saved; exit 0' TERM
echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`, "--grace", "20s")
	c.wait(t, 0, "w", "live")
	all := pids(t, c, dir, 2)
	for _, s := range c.Servers {
		s.Kill()
		s.Wipe()
	}
	for _, s := range c.Servers {
		s.Start()
	}
	c.awaitAlarm("another cluster")
	c.must("alarm", "release", "--new-cluster")
	requireGone(t, c, all)
	saved, err := filepath.Glob(filepath.Join(dir, "*.saved"))
	require.NoError(t, err)
	require.Len(t, saved, 2, "the ranks were killed without being asked")
	c.create(t, "next", 2, "exit 0")
	c.wait(t, 0, "next", "completed")
	require.Zero(t, agent.Stop())
}

// TestHost_NeitherAgentNorLeader: ranks end while there is no agent and no server. The agent is
// back first. It reports how they ended, and why, if they had to because there was no agent.
func TestHost_NeitherAgentNorLeader(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	keeps, _ := startHost(t, c, "machine-a")
	gives, _ := startHost(t, c, "machine-b", "--keep", "1s")
	c.joined(keeps, gives) // equal hosts get places in the order of their names
	dir := c.create(t, "w", 4, `
echo $$ > $DIR/$RANK.pid
[ $RANK != 2 ] || exec sleep 1000
[ $RANK != 3 ] || { trap 'exit 0' TERM; while :; do sleep 0.1; done; }
while ! [ -e $DIR/end ]; do sleep 0.05; done
echo "the data are bad"; exit 7`, "--on-failure", "keep", "--eviction", "never")
	c.wait(t, 0, "w", "live")
	all := pids(t, c, dir, 4)
	for _, s := range c.Servers {
		s.Kill()
	}
	keeps.Kill()
	gives.Kill()
	touch(t, dir, "end")
	for _, pid := range all {
		require.Eventually(t, func() bool { return !alive(pid) }, patience, 10*time.Millisecond)
	}
	keeps.Again()
	gives.Again()
	for _, s := range c.Servers {
		s.Start()
	}
	var out string
	c.Eventually("all exits", func() bool {
		out = c.history("w")
		return strings.Count(out, " ended: on ") == 4
	})
	for rank := range 2 {
		require.Contains(t, out, fmt.Sprintf("rank %d ended: on machine-a: exited with code 7: the data are bad", rank))
		require.Contains(t, out, fmt.Sprintf("rank %d ended: on machine-b: ended: its agent was away for longer than --keep 1s", rank+2))
	}
	require.Zero(t, keeps.Stop())
	require.Zero(t, gives.Stop())
}

// TestHost_LeavesWithoutALeader: the agent is asked to end while no server is there, and cannot
// report how its ranks ended. The next agent does.
func TestHost_LeavesWithoutALeader(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, joined := range map[string]bool{"joined": true, "not joined yet": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := New(t)
			agent, _ := startHost(t, c, "machine-a")
			dir := c.create(t, "w", 2, `trap 'sleep 0.5; exit ${RANK}0' TERM; echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`,
				"--on-failure", "keep", "--eviction", "never", "--grace", "20s")
			c.wait(t, 0, "w", "live")
			all := pids(t, c, dir, 2)
			for _, s := range c.Servers {
				s.Kill()
			}
			if !joined {
				agent.Kill()
				agent.Again()
				require.Eventually(t, func() bool { return strings.Contains(agent.Log(), "not joined yet") }, patience, 10*time.Millisecond)
			}
			require.Zero(t, agent.Stop())
			for _, pid := range all {
				require.False(t, alive(pid), "the agent did not wait for its ranks")
			}
			for _, s := range c.Servers {
				s.Start()
			}
			agent.Again()
			out := historyWithExits(c, 2)
			require.Contains(t, out, "rank 0 ended: on machine-a: ended: the agent of its host was stopped")
			require.Contains(t, out, "rank 1 ended: on machine-a: exited with code 10")
			require.Zero(t, agent.Stop())
		})
	}
}

// TestHost_AgentIsKilledDuringARestart: the next agent starts the rank again when the earlier run
// has ended, and not before.
func TestHost_AgentIsKilledDuringARestart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a")
	dir := c.create(t, "w", 1, `
echo begin >> $DIR/log
trap 'echo asked >> $DIR/log; while ! [ -e $DIR/end ]; do sleep 0.05; done; echo end >> $DIR/log; exit 0' TERM
while :; do sleep 0.1; done`, "--grace", "30s")
	log := func(lines int) []string {
		var text []byte
		c.Eventually(fmt.Sprintf("%d lines", lines), func() bool {
			text, _ = os.ReadFile(filepath.Join(dir, "log"))
			return strings.Count(string(text), "\n") >= lines
		})
		return strings.Fields(string(text))
	}
	c.wait(t, 0, "w", "live")
	log(1)
	c.succeeds("world", "restart", "w", "--ranks", "0")
	log(2)
	agent.Kill()
	agent.Again()
	c.joined(agent)
	c.Eventually("the next agent to ask the rank to end", func() bool {
		return strings.Contains(agent.Log()[agent.from:], "rank is asked to end")
	})
	touch(t, dir, "end")
	require.Equal(t, []string{"begin", "asked", "end", "begin"}, log(4))
	c.wait(t, 0, "w", "live")
	require.Zero(t, agent.Stop())
}

// historyWithExits waits until the history of world w has so many exits of ranks, and returns it.
func historyWithExits(c *Cluster, exits int) (history string) {
	c.t.Helper()
	c.Eventually("the exits of all ranks", func() bool {
		history = c.history("w")
		return strings.Count(history, " ended: on ") == exits
	})
	return history
}
