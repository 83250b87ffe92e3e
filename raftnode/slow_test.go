package raftnode_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

const largeLine = 256 << 10

func writeLarge(t *testing.T, c *cluster, count int) {
	t.Helper()
	for i := range count {
		write(t, c, fmt.Sprint(i, strings.Repeat("x", largeLine)))
	}
}

func tolerance(leader *member) int { return leader.Node.Status().FailureTolerance }

// A connection holds 64 KiB, so a delay of 100 ms makes a link of 5 Mbit/s.
func TestSlowLink_FollowerCatchesUp(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		slow := others[0]
		c.Kill(slow.Name)
		writeLarge(t, c, 40)
		time.Sleep(peers.MaxDelay + 2*time.Second) // virtual
		c.Network.Impair(raftnodetest.Fault{To: slow.Name, Delay: 100 * ms})
		c.Restart(slow.Name)
		never(t, 10*time.Second, "a follower counts before it has caught up", func() bool { return tolerance(leader) > 0 })
		c.RequireConverged()
		c.Eventually("the follower to count", func() bool { return tolerance(leader) == 1 })
		require.True(t, leads(leader))
	})
}

// The follower answers heartbeats and probes, and lacks a single entry.
func TestSlowLink_VoterWithoutProgressIsReplaced(t *testing.T) {
	inCluster(t, clusterConfig{Nodes: 4}, func(t *testing.T, c *cluster) {
		voters := func() (names []string) {
			for _, s := range c.Leader().Node.Status().Servers {
				if s.Voter && s.Name != c.Leader().Name {
					names = append(names, s.Name)
				}
			}
			return names
		}
		c.Eventually("a spare", func() bool { return len(voters()) == 2 })
		leader, stuck := c.Leader(), c.Member(voters()[0])
		c.Eventually("health", func() bool { return tolerance(leader) == 1 })
		c.Network.SetStalls(func(_, to string, data []byte) (int, time.Duration) {
			if to == stuck.Name && len(data) > 32<<10 {
				return 0, time.Hour
			}
			return 0, 0
		})
		writeLarge(t, c, 1)
		c.Eventually("the leader to notice", func() bool { return tolerance(leader) == 0 })
		c.Eventually("the follower to notice", func() bool { return stuck.Node.DueIndex() > stuck.Node.Status().AppliedIndex })
		c.Eventually("the spare to take over", func() bool { return tolerance(leader) == 1 && len(voters()) == 2 })
		require.NotContains(t, voters(), stuck.Name)
	})
}

func TestSnapshot_LeavesABoundedLog(t *testing.T) {
	const snapshotBytes = raftnode.TrailingBytes + 8*largeLine
	cfg := clusterConfig{Nodes: 1, Configure: func(rc *raftnode.Config) { rc.SnapshotBytes = snapshotBytes }}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		writeLarge(t, c, snapshotBytes/largeLine)
		settle()
		store := c.Leader().memory
		require.NotZero(t, store.CompactedIndex())
		require.InDelta(t, raftnode.TrailingBytes/largeLine, store.SnapshotIndex()-store.CompactedIndex(), 1)
		require.EqualValues(t, 4096, c.Leader().Node.Raft().ReloadableConfig().TrailingLogs)
	})
}

func TestSnapshot_ReclaimsTheSpaceOfTheLog(t *testing.T) {
	const minFree = 64 << 20
	d := newDirs(t)
	logBytes := func() int64 {
		info, _ := os.Stat(filepath.Join(d.of("n1"), "raft.db"))
		return info.Sys().(*syscall.Stat_t).Blocks * 512
	}
	var missing atomic.Int64
	cfg := clusterConfig{
		Nodes:   1,
		Storage: func(name string) (*storage.Store, error) { return storage.Open(d.of(name), name, storage.Bolt) },
		Configure: func(rc *raftnode.Config) {
			rc.MinFree, rc.FreeBytes = minFree, func() (int64, error) { return minFree - missing.Load(), nil }
		},
	}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		writeLarge(t, c, 1)
		write(t, c, "small")
		missing.Store(32 << 20)
		settle()
		require.Zero(t, c.Leader().Node.Status().SnapshotIndex, "the log is not what fills the disk")

		missing.Store(largeLine)
		c.Eventually("a short file", func() bool { return logBytes() < largeLine })
		reclaimed := c.Leader().Node.Status().SnapshotIndex
		write(t, c, "after")
		time.Sleep(time.Minute) // virtual
		require.Equal(t, reclaimed, c.Leader().Node.Status().SnapshotIndex, "nothing is left to gain")
		require.Empty(t, c.Leader().Node.DamageNotices())

		want := lines(c.Leader())
		c.Kill("n1")
		c.Restart("n1")
		require.Equal(t, want, lines(c.Leader()))
	})
}
