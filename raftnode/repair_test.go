package raftnode_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

func mendEntry(b []byte) { copy(b, bytes.ReplaceAll(b, []byte("cefore"), []byte("before"))) }

func hasMember(leader *member, name string) bool {
	return slices.ContainsFunc(leader.Node.Status().Servers, func(s raftnode.Server) bool { return s.Name == name })
}

func TestRepair_EndsWhenTheFilesAreIntactAgain(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		settled(t, c)
		ids := c.Members[0].Node.Status().Servers
		killAll(c)
		for _, m := range c.Members[1:] {
			d.change(t, m, spoilEntry)
		}
		restartAll(c)
		settle()
		for _, m := range c.Members[1:] {
			require.Empty(t, m.Node.Reopen())
			d.change(t, m, mendEntry)
			require.NoError(t, awaitReopen(c, m))
			c.Kill(m.Name)
		}
		c.Restart("n2")
		c.Restart("n3")
		awaitNoProblem(c)
		for i, m := range c.Members {
			require.Equal(t, ids[i].ID, m.Node.Status().ServerID)
		}
	})
}

func TestRepair_NeverReturnsToTheFilesAfterThePermission(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		m, former := others[0], others[0].Node.Status().ServerID
		obstacle := filepath.Join(d.of(m.Name), "node.json.tmp")
		require.NoError(t, os.Mkdir(obstacle, 0o700))
		restartDamaged(t, c, d, m)
		c.Eventually("a repair that fails", hasProblem(m, "write identity"))
		c.Kill(leader.Name)
		d.change(t, m, mendEntry)
		never(t, 10*time.Second, "a restart", func() bool { return len(m.Node.Reopen()) > 0 })

		require.NoError(t, os.Remove(obstacle))
		c.Restart(leader.Name)
		require.NoError(t, awaitReopen(c, m))
		rejoinRepaired(c, m)
		require.NotEqual(t, former, m.Node.Status().ServerID)
	})
}

func TestRepair_UndoesNoRemoval(t *testing.T) {
	for _, successor := range []string{"", "n4"} {
		t.Run("replaced by "+successor, func(t *testing.T) {
			onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
				leader, others := settled(t, c)
				m, former := others[0], others[0].Node.Status().ServerID
				restartDamaged(t, c, d, m)
				require.NoError(t, awaitReopen(c, m))
				c.Kill(m.Name)
				if successor != "" {
					c.join(successor, leader)
				}
				require.NoError(t, leader.Node.Remove(t.Context(), former, successor))
				settle()
				for _, running := range c.Running() { // They forget its address.
					c.Kill(running.Name)
					running.join = []string{leader.Address}
					c.Restart(running.Name)
				}
				leader = c.Leader()

				c.Restart(m.Name)
				never(t, 10*time.Second, "it is back", func() bool { return hasMember(leader, m.Name) })
				require.Condition(t, hasProblem(m, "run `muster cluster rejoin "+m.Name+"`"))
				_, _, err := leader.Node.Rejoin(t.Context(), m.Name)
				require.NoError(t, err)
				awaitNoProblem(c)
			})
		})
	}
}

// The operator has looked up the server before its repair ended.
func TestRepair_DoesNotEscapeARemovalOfItsFormerServer(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		m, former := others[0], others[0].Node.Status().ServerID
		restartDamaged(t, c, d, m)
		require.NoError(t, awaitReopen(c, m))
		rejoinRepaired(c, m)
		require.NoError(t, leader.Node.Remove(t.Context(), former, ""))
		never(t, 5*time.Second, "it is a member", func() bool { return hasMember(leader, m.Name) })
	})
}

// The follower cannot read the entry at which the snapshot ends, which does not mean that it lacks
// it.
func TestSnapshot_OfAnUnreadableEntryIsRefused(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		follower, end := others[0], leader.Node.Status()
		for i := range 70 { // more than a node keeps in memory
			write(t, c, fmt.Sprint(i))
		}
		c.RequireConverged()
		d.change(t, follower, spoilEntry)
		trans := dialRaft(t, c, follower, leader)
		defer trans.Close()

		const state = `["before"]`
		late := &raft.InstallSnapshotRequest{
			RPCHeader: headerOf(leader), Term: end.Term, SnapshotVersion: 1, LastLogIndex: end.LastIndex, LastLogTerm: end.Term,
			Size: int64(len(state)), Configuration: raft.EncodeConfiguration(leader.Node.Raft().GetConfiguration().Configuration()),
		}
		err := trans.InstallSnapshot("", raft.ServerAddress(follower.Address), late, &raft.InstallSnapshotResponse{}, strings.NewReader(state))
		require.ErrorContains(t, err, "compare the snapshot with the log")
		require.Len(t, lines(follower), 71)
	})
}

func TestCovered_DamageOnAllServersStopsNobody(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		settled(t, c)
		ids := c.Members[0].Node.Status().Servers
		for _, m := range c.Members {
			require.NoError(t, m.Node.Raft().Snapshot().Error())
		}
		write(t, c, "after")
		killAll(c)
		for _, m := range c.Members {
			d.change(t, m, spoilEntry)
		}
		restartAll(c)
		awaitNoProblem(c)
		for i, m := range c.Members {
			require.Equal(t, ids[i].ID, m.Node.Status().ServerID)
			require.Equal(t, []string{"before", "after"}, lines(m))
			require.Condition(t, hasNotice(m, "has replaced damaged files at its start, and lost nothing"))
		}
	})
}

func TestRepair_TakesNoEmptiedDirectoryForAnIntactOne(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		settled(t, c)
		m := c.Members[0]
		killAll(c)
		d.change(t, m, spoilEntry)
		c.Restart(m.Name)
		d.wipe(t, m.Name)
		never(t, 10*time.Second, "a restart", func() bool { return len(m.Node.Reopen()) > 0 })
		require.NoDirExists(t, d.of(m.Name))
	})
}
