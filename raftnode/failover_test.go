package raftnode_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// killLeader kills the leader. The next one must lead within limit, in the next term.
func killLeader(t *testing.T, c *cluster, limit time.Duration) (next *member) {
	t.Helper()
	old := c.Leader()
	term := old.Term().Number()
	began := time.Now()
	c.Kill(old.Name)
	next = c.Leader()
	require.Less(t, time.Since(began), limit)
	require.Equal(t, term+1, next.Term().Number())
	return next
}

// A leader whose process crashes is replaced without waiting for a timer, in one election.
func TestFailover_CrashedLeaderIsReplacedAtOnce(t *testing.T) {
	for i := range 20 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
				write(t, c, "before")
				settle()
				next := killLeader(t, c, raftnode.DefaultTimeout/2)
				term := next.Term().Number() - 1
				write(t, c, "after")
				never(t, 2*time.Second, "another election", func() bool { return next.Term() == nil || next.Term().Number() != term+1 })
			})
		})
	}
}

// The election begins as soon as the second voter has detected the crash. Neither a probe that the
// closing port resets nor a pre-vote that came too early costs the first voter a pause.
func TestFailover_BeginsWhenBothVotersSuspect(t *testing.T) {
	const later = time.Millisecond
	var crashed, early atomic.Value // addresses
	var reset atomic.Bool
	cfg := clusterConfig{Configure: func(rc *raftnode.Config) {
		self, dial := rc.Advertise, rc.Dial
		rc.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			switch {
			case crashed.Load() != address:
			case early.Load() != self:
				time.Sleep(later)
			case reset.CompareAndSwap(false, true):
				return nil, syscall.ECONNRESET
			}
			return dial(ctx, address)
		}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		early.Store(others[0].Address) // with equal logs the lower id wins
		crashed.Store(leader.Address)
		c.Network.Kill(leader.Address)
		time.Sleep(later + later/2)
		require.NotNil(t, others[0].Term())
	})
}

// A node that cannot reach the leader, and is even refused by its address, changes nothing: no
// other node agrees, and no term is used.
func TestFailover_OneFollowerRefused_NoElection(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		term := leader.Term().Number()
		c.Network.Refuse(others[0].Address, leader.Address)
		never(t, time.Minute, "leadership or term changed", func() bool {
			return leader.Term() == nil || leader.Term().Number() != term || leader.Node.Status().Term != term
		})
		write(t, c, "during")
		c.Heal()
		write(t, c, "after")
		c.RequireConverged()
		require.Equal(t, term, leader.Term().Number())
	})
}

// Followers that crash and restart as other processes do not cost the leader its leadership.
func TestFailover_FollowersCrash(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		term := leader.Term().Number()
		for range 5 {
			c.Kill(others[0].Name)
			write(t, c, "while it is down")
			c.Restart(others[0].Name)
			write(t, c, "when it is back")
			c.RequireConverged()
		}
		require.Equal(t, term, leader.Term().Number())
	})
}

// A leader that restarts before any node has dialled it is recognized by its process id, and
// replaced at once.
func TestFailover_LeaderRestartedAtOnce(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		old, _ := settled(t, c)
		term := old.Term().Number()
		began := time.Now()
		c.Kill(old.Name)
		c.Restart(old.Name)
		c.Eventually("another term", func() bool {
			l := c.Leader()
			return l.Term() != nil && l.Term().Number() > term
		})
		require.Less(t, time.Since(began), raftnode.DefaultTimeout/2)
		require.Equal(t, term+1, c.Leader().Term().Number())
		write(t, c, "after")
		c.RequireConverged()
	})
}

// Of two survivors the one with the longer log stands for election, whichever detects the crash
// first.
func TestFailover_LongerLogWins(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		behind, whole := others[0], others[1] // with equal logs the lower id would win
		c.Network.Cut(leader.Address, behind.Address)
		for i := range 5 {
			write(t, c, fmt.Sprint("missing on one follower ", i))
		}
		began := time.Now()
		c.Kill(leader.Name)
		c.Network.Heal() // only now the other follower detects the crash
		next := c.Leader()
		require.Equal(t, whole.Name, next.Name)
		require.Less(t, time.Since(began), raftnode.DefaultTimeout/2)
		write(t, c, "after")
		c.Restart(leader.Name)
		c.RequireConverged()
	})
}

// A node without a vote neither stands for election nor counts.
func TestFailover_NonVoter(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		require.NoError(t, leader.Node.Raft().DemoteVoter(raft.ServerID(others[0].Node.Status().ServerID), 0, 0).Error())
		write(t, c, "with two voters")
		c.RequireConverged()
		c.Kill(leader.Name)
		never(t, 10*time.Second, "a leader without a majority of the voters", func() bool {
			return leads(others[0]) || leads(others[1])
		})
		c.Restart(leader.Name)
		write(t, c, "with both voters again")
		require.NotEqual(t, others[0].Name, c.Leader().Name)
	})
}

// Voters also agree when the next leader crashes right after its election. The first one, which has
// restarted, is asked over a new connection, although Raft has kept old ones.
func TestFailover_NextLeaderCrashesAtOnce(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "before")
		settle()
		late := 0
		for range 10 {
			leader, began := c.Leader(), time.Now()
			killLeader(t, c, raftnode.DefaultTimeout/2)
			c.Restart(leader.Name)
			c.RequireConverged()
			if time.Since(began) >= raftnode.DefaultTimeout {
				late++ // the restarted node caught up slowly
			}
		}
		require.LessOrEqual(t, late, 3, "the next crash must come soon")
	})
}

// Nodes in several regions also agree on a crash before a timer expires, because a round waits for
// slow responses.
func TestFailover_SlowNetwork(t *testing.T) {
	wan := raftnode.Profiles[1].Timeout
	cfg := clusterConfig{Configure: func(rc *raftnode.Config) {
		rc.Timeout = wan
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		c.Network.SetDelay(75 * time.Millisecond)
		write(t, c, "before")
		settle()
		killLeader(t, c, wan)
		write(t, c, "after")
	})
}
