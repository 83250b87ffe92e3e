package raftnode_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/storage"
)

// onFiles runs f in virtual time, with nodes that have data directories and repair themselves.
func onFiles(t *testing.T, nodes int, f func(t *testing.T, c *cluster, d *dirs)) {
	t.Parallel()
	d := newDirs(t)
	inCluster(t, clusterConfig{Nodes: nodes, Storage: d.openForRepair}, func(t *testing.T, c *cluster) { f(t, c, d) })
}

func (d *dirs) openForRepair(name string) (*storage.Store, error) {
	return storage.OpenForRepair(d.of(name), name, storage.Bolt)
}

// change edits the raft.db of a node in place.
func (d *dirs) change(t *testing.T, m *member, edit func(b []byte)) {
	path := filepath.Join(d.of(m.Name), "raft.db")
	b, err := readWritten(path)
	require.NoError(t, err)
	edit(b)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	_, err = file.Write(b)
	require.NoError(t, err)
}

func undoLastWrite(b []byte) { b[newerMetaPage(b)+32] ^= 1 }

// killIdle kills a member whose last write must stay its last entry. Raft stores its term again if
// it handles a leader's message while it stops, so the member first handles all pending messages.
func killIdle(c *cluster, m *member) {
	synctest.Wait()
	c.Kill(m.Name)
}

// spoilEntry damages the line that settled writes.
func spoilEntry(b []byte) { copy(b, bytes.ReplaceAll(b, []byte("before"), []byte("cefore"))) }

func hasProblem(m *member, text string) func() bool {
	return func() bool { return strings.Contains(m.Node.Status().Problem, text) }
}

func hasNotice(m *member, text string) func() bool {
	return func() bool { return strings.Contains(fmt.Sprint(m.Node.DamageNotices()), text) }
}

func awaitNoProblem(c *cluster) {
	c.Eventually("no problem", func() bool {
		return !slices.ContainsFunc(c.Running(), func(m *member) bool { return m.Node.Status().Problem != "" })
	})
	c.RequireConverged()
}

func TestDoubt_ElectsNoLeaderWithoutTheLostWrite(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		holder, others := settled(t, c)
		victim, laggard := others[0], others[1]
		c.Kill(laggard.Name)
		write(t, c, "precious")
		killIdle(c, victim)
		c.Kill(holder.Name)
		d.change(t, victim, undoLastWrite)
		c.Restart(laggard.Name)
		for range 2 {
			c.Kill(victim.Name)
			c.Restart(victim.Name)
			never(t, 5*time.Second, "a leader", func() bool { return leads(victim) || leads(laggard) })
			require.Condition(t, hasProblem(victim, "it waits for "+holder.Name))
		}

		c.Kill(victim.Name) // The holder answers, and dies before it stands.
		c.Restart(holder.Name)
		time.Sleep(time.Millisecond)
		c.Restart(victim.Name)
		c.Eventually("a bound", hasProblem(victim, "it waits for a leader with log entry"))
		c.Kill(holder.Name)
		never(t, 5*time.Second, "a leader", func() bool { return leads(victim) || leads(laggard) })

		c.Kill(laggard.Name)
		c.Restart(holder.Name)
		c.Eventually("the end of the doubt", func() bool { return !victim.Node.Stats().Files.InDoubt })
		c.RequireConverged()
		require.Contains(t, lines(victim), "precious")
	})
}

func TestDoubt_OfAllServersNeedsNoOperator(t *testing.T) {
	for _, nodes := range []int{1, 2, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			onFiles(t, nodes, func(t *testing.T, c *cluster, d *dirs) {
				write(t, c, "kept")
				settled(t, c)
				killAll(c)
				for _, m := range c.Members {
					d.change(t, m, undoLastWrite)
				}
				restartAll(c)
				awaitNoProblem(c)
				require.Contains(t, lines(c.Leader()), "kept")
				require.Equal(t, nodes == 1, hasNotice(c.Leader(), "has started without its last write")())
			})
		})
	}
}

func TestDoubt_EndsThroughALeaderWhileAVoterIsAway(t *testing.T) {
	onFiles(t, 5, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		c.Kill(others[0].Name)
		killIdle(c, others[1])
		d.change(t, others[1], undoLastWrite)
		c.Restart(others[1].Name)
		awaitNoProblem(c)
		require.Empty(t, leader.Node.DamageNotices())
	})
}

func TestScrub_ReplacesRotOnAllServers(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		settled(t, c)
		d.change(t, c.Members[0], spoilEntry)
		d.change(t, c.Members[1], undoLastWrite)
		require.NoError(t, os.Remove(filepath.Join(d.of("n3"), "raft.db")))
		for _, m := range c.Members {
			c.Eventually("new files", hasNotice(m, "has replaced damaged files"))
		}
		write(t, c, "after")
		killAll(c)
		restartAll(c)
		awaitNoProblem(c)
		require.Equal(t, []string{"before", "after"}, lines(c.Leader()))
	})
}

func TestScrub_ADamagedLeaderHandsOverAndReportsIt(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, _ := settled(t, c)
		obstacle := filepath.Join(d.of(leader.Name), "node.json.tmp")
		require.NoError(t, os.Mkdir(obstacle, 0o700))
		d.change(t, leader, spoilEntry)
		c.Eventually("the finding", hasProblem(leader, "its files are damaged"))
		c.Eventually("another leader", func() bool { return c.Leader() != leader })
		write(t, c, "meanwhile")
		c.RequireConverged()
		require.NoError(t, os.Remove(obstacle))
		awaitNoProblem(c)
	})
}

func TestScrub_LooksOnceMoreAtTheStop(t *testing.T) {
	onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
		only, _ := settled(t, c)
		require.NoError(t, os.Remove(filepath.Join(d.of(only.Name), "raft.db")))
		c.close(only)
		c.Restart(only.Name)
		require.Equal(t, []string{"before"}, lines(c.Leader()))
	})
}

func TestScrub_StoresNoStateThatAnotherContradicts(t *testing.T) {
	onFiles(t, 2, func(t *testing.T, c *cluster, d *dirs) {
		_, others := settled(t, c)
		m := others[0]
		m.Node.Read(func() { m.Machine.(*journal).corrupt = "x" })
		write(t, c, "differs")
		d.change(t, m, spoilEntry)
		c.Eventually("a log from the recent entries", hasNotice(m, "has replaced damaged files"))
		require.Zero(t, m.Node.Status().SnapshotIndex)
	})
}

func TestScrub_WaitsForADiskThatRefusesSnapshots(t *testing.T) {
	onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
		only, _ := settled(t, c)
		require.NoError(t, only.Node.Raft().Snapshot().Error())
		obstacle := filepath.Join(d.of(only.Name), "snapshots")
		require.NoError(t, os.RemoveAll(obstacle))
		require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
		d.change(t, only, undoLastWrite)
		_, err := only.Term().Propose(t.Context(), line("refused"))
		require.Error(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, os.Remove(obstacle))
		awaitNoProblem(c)
		require.Equal(t, []string{"before"}, lines(only))
	})
}

func TestRollback_IsNoticedByTheLeader(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		name := others[0].Name
		require.NoError(t, os.CopyFS(d.of("older"), os.DirFS(d.of(name))))
		write(t, c, "forgotten")
		settle()
		c.Kill(name)
		d.wipe(t, name)
		require.NoError(t, os.Rename(d.of("older"), d.of(name)))
		c.Restart(name)
		c.Eventually("the notice", hasNotice(leader, "node "+name+" had acknowledged log entry"))
		c.RequireConverged()
	})
}

func restartDamaged(t *testing.T, c *cluster, d *dirs, m *member) {
	c.Kill(m.Name)
	d.change(t, m, spoilEntry)
	c.Restart(m.Name)
}

// awaitReopen returns the result of a node's request for a repair.
func awaitReopen(c *cluster, m *member) error {
	c.Eventually("a decision", func() bool { return len(m.Node.Reopen()) > 0 })
	return <-m.Node.Reopen()
}

func rejoinRepaired(c *cluster, m *member) {
	c.Kill(m.Name)
	c.Restart(m.Name)
	c.Eventually("its vote", func() bool {
		status := m.Node.Status()
		return slices.ContainsFunc(status.Servers, func(s raftnode.Server) bool { return s.ID == status.ServerID && s.Voter })
	})
}

func TestRepair_OfFiveVotersWhileOneIsAway(t *testing.T) {
	onFiles(t, 5, func(t *testing.T, c *cluster, d *dirs) {
		_, others := settled(t, c)
		c.Isolate(others[0].Name)
		restartDamaged(t, c, d, others[1])
		require.NoError(t, awaitReopen(c, others[1]))
		rejoinRepaired(c, others[1])
		require.Equal(t, []string{"before"}, lines(others[1]))
	})
}

func TestRepair_OneAtATime(t *testing.T) {
	onFiles(t, 5, func(t *testing.T, c *cluster, d *dirs) {
		_, others := settled(t, c)
		first, second := others[0], others[1]
		restartDamaged(t, c, d, first)
		require.NoError(t, awaitReopen(c, first))
		restartDamaged(t, c, d, second)
		c.Eventually("a refusal", hasProblem(second, "node "+first.Name+" is being repaired first"))
		rejoinRepaired(c, first)
		require.NoError(t, awaitReopen(c, second))
		rejoinRepaired(c, second)
		awaitNoProblem(c)
	})
}

func TestRepair_IsRefused(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		m, address := others[0], others[0].Address
		id := m.Node.Status().ServerID
		c.Kill(m.Name)
		c.Move(m.Name, "elsewhere:7700")
		restartDamaged(t, c, d, m)
		require.ErrorContains(t, awaitReopen(c, m), "may be a copy of the server at "+address)

		c.Kill(m.Name)
		c.Move(m.Name, address)
		require.NoError(t, leader.Node.Remove(t.Context(), id, ""))
		c.Restart(m.Name)
		c.Eventually("a refusal", hasProblem(m, "is not in the cluster's configuration"))

		c.Kill(m.Name)
		d.wipe(t, m.Name)
		c.Restart(m.Name)
		settle()
		require.Condition(t, hasProblem(m, "data directory is empty"))
	})
}

func TestRepair_NeedsAnotherServer(t *testing.T) {
	onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
		only, _ := settled(t, c)
		restartDamaged(t, c, d, only)
		require.ErrorContains(t, awaitReopen(c, only), "there is no other server: cannot read")
	})
}
