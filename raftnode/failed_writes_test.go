package raftnode_test

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// A deposed leader deletes its last entry, and then its disk refuses the entries of the next one.
func TestFailedWrite_AfterADeletedSuffix(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		old, _ := settled(t, c)
		c.Isolate(old.Name)
		old.Term().Submit(t.Context(), line("never committed"))
		write(t, c, "by the next")
		d := disks[old.Name]
		d.after.Store(new(func(isDeletion bool) error {
			if isDeletion {
				d.refuse(errFull)
			}
			return nil
		}))
		c.Heal()
		settle()
		require.Contains(t, old.Node.Status().Problem, "the disk refuses writes")
		later := &raft.AppendEntriesRequest{RPCHeader: headerOf(c.Leader()), Term: old.Node.Status().Term + 1}
		err := c.Leader().Node.Transport().AppendEntries("", raft.ServerAddress(old.Node.Status().ServerID), later, &raft.AppendEntriesResponse{})
		require.ErrorContains(t, err, "refuses writes", "requests must not pile up while Raft waits")

		d.refuse(nil)
		c.RequireConverged()
		require.Equal(t, []string{"before", "by the next"}, lines(old))
	})
}

// The disk of a leader refuses a change of the members, and the others go on without that change.
func TestFailedWrite_OfAConfiguration(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		old, others := settled(t, c)
		disks[old.Name].refuse(errFull)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, old.Node.SetVote(ctx, others[0].Node.Status().ServerID, false))
		write(t, c, "by the next")
		require.NotEqual(t, raftnode.RoleLeader, old.Node.Status().Role)
		leader, _ := old.Node.Leader()
		require.False(t, leader.Self)

		disks[old.Name].refuse(nil)
		c.RequireConverged()
		for _, s := range old.Node.Status().Servers {
			require.True(t, s.Voter, s.Name)
		}
	})
}

// The last sync of a write fails, so the log has an entry although the write returns an error.
func TestFailedWrite_ThatIsVisible(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, _ := settled(t, c)
		d := disks[leader.Name]
		d.after.Store(new(func(bool) error {
			d.after.Store(nil)
			return errFull
		}))
		c.Isolate(leader.Name)
		leader.Term().Submit(t.Context(), line("visible"))
		settle()
		last, err := d.LastIndex()
		require.NoError(t, err)
		require.Equal(t, last, leader.Node.Status().LastIndex)
	})
}
