package raftnode_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// A follower stores the leader's snapshot again and again, but cannot load it.
func TestSnapshot_CountsOnlyWhenItIsLoaded(t *testing.T) {
	t.Parallel()
	var isRefusing atomic.Bool
	var refusals atomic.Int32
	refuses := func() bool { return isRefusing.Load() && refusals.Add(1) > 0 }
	d, cfg := newDirs(t), compacting
	cfg.Storage = d.openForRepair
	cfg.Machine = func(string) raftnode.StateMachine { return &journal{refuses: refuses} }
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		follower := others[0]
		c.Isolate(follower.Name)
		fill(t, c, leader.Node.Status().LastIndex)
		settle()
		isRefusing.Store(true)
		c.Heal()
		c.Eventually("three snapshots", func() bool { return refusals.Load() >= 3 })
		synctest.Wait()
		require.Zero(t, follower.Node.Status().SnapshotIndex)
		stored, err := os.ReadDir(filepath.Join(d.of(follower.Name), "snapshots"))
		require.NoError(t, err)
		require.Empty(t, stored)

		isRefusing.Store(false)
		c.RequireConverged()
		require.Equal(t, leader.Node.Status().SnapshotIndex, follower.Node.Status().SnapshotIndex)
		c.Kill(follower.Name)
		c.Restart(follower.Name)
		awaitNoProblem(c)
	})
}
