package raftnode_test

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/raftnodetest"
)

func TestWipedNode_DoesNotVote(t *testing.T) {
	need.RealTime(t)
	d := newDirs(t)
	c := d.cluster(t, 3)
	defer c.Close()
	write(t, c, "committed")
	c.RequireConverged()
	leader, others := followers(c)
	wiped, other := others[0], others[1]
	before := wiped.Node.Status().ServerID
	c.Kill(wiped.Name)
	d.wipe(t, wiped.Name)
	c.Restart(wiped.Name)
	c.Eventually("the wiped node to wait", func() bool { return wiped.Node.Status().Role == raftnode.RoleWaiting })
	require.Contains(t, wiped.Node.Status().Problem, "muster cluster rejoin "+wiped.Name)
	require.NotEqual(t, before, wiped.Node.Status().ServerID)

	// Without the leader only one vote is left, since the wiped node has none.
	c.Kill(leader.Name)
	never(t, 2*time.Second, "a leader by the vote of a wiped node", func() bool { return leads(other) || leads(wiped) })
	require.Zero(t, wiped.Node.Status().Term)
	c.Restart(leader.Name)
	write(t, c, "again")
}

func TestTwoWipedNodes_NoSecondCluster(t *testing.T) {
	need.RealTime(t)
	d := newDirs(t)
	c := d.cluster(t, 3)
	defer c.Close()
	write(t, c, "committed")
	c.RequireConverged()
	id := c.Members[0].Node.Status().ClusterID
	killAll(c)
	d.wipe(t, "n1")
	d.wipe(t, "n2")
	c.Restart("n1")
	c.Restart("n2")
	n1, n2, n3 := c.Members[0], c.Members[1], c.Members[2]
	second := func() bool {
		return leads(n1) || leads(n2) || leads(n3) || n1.Node.Status().ClusterID != "" || n2.Node.Status().ClusterID != ""
	}
	never(t, time.Second, "two empty nodes have created a cluster without the third", second)
	c.Restart("n3")
	c.Eventually("both nodes to wait", func() bool {
		return n1.Node.Status().Role == raftnode.RoleWaiting && n2.Node.Status().Role == raftnode.RoleWaiting
	})
	never(t, time.Second, "a second cluster, or a leader elected by empty nodes", second)
	require.Contains(t, n1.Node.Status().Problem, id)
	require.Equal(t, id, n3.Node.Status().ClusterID)
}

func TestBootstrap_ContinuesAfterACrash(t *testing.T) {
	need.RealTime(t)
	crash := errors.New("crash")
	d := newDirs(t)
	d.configure = func(rc *raftnode.Config) {
		if rc.Name == "n1" && crash != nil {
			raftnode.BeforeBootstrap(rc, func() error { return crash })
		}
	}
	c := d.cluster(t, 3)
	defer c.Close()
	ids := map[string]string{}
	c.Eventually("all nodes to know the cluster", func() bool {
		for _, m := range c.Members {
			ids[m.Name] = m.Node.Status().ServerID
			if m.Node.Status().ClusterID == "" {
				return false
			}
		}
		return true
	})
	id := c.Members[0].Node.Status().ClusterID
	c.Kill("n1")
	crash = nil
	c.Restart("n1")
	write(t, c, "complete")
	c.RequireConverged()
	for _, m := range c.Members {
		require.Equal(t, id, m.Node.Status().ClusterID)
		require.Equal(t, ids[m.Name], m.Node.Status().ServerID)
		require.Len(t, m.Node.Status().Servers, 3)
	}
}

// The cluster takes n3 in while that still asks the others.
func TestBootstrap_SlowNodeGetsNoAdviceToRejoin(t *testing.T) {
	var book logbook
	configure := func(rc *raftnode.Config) {
		if dial := rc.Dial; rc.Name == "n3" {
			book.configure(rc)
			rc.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				time.Sleep(500 * time.Millisecond) // virtual
				return dial(ctx, address)
			}
		}
	}
	inCluster(t, clusterConfig{Configure: configure}, func(t *testing.T, c *cluster) {
		write(t, c, "first")
		c.RequireConverged()
		require.Empty(t, book.with("muster cluster rejoin"))
	})
}

func TestBootstrap_WaitsForEveryNode(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		// Two of three nodes are a majority, but n3 might belong to a cluster.
		for _, m := range c.Members {
			c.Kill(m.Name)
			c.Wipe(m.Name)
		}
		c.Restart("n1")
		c.Restart("n2")
		time.Sleep(time.Minute) // virtual
		for _, name := range []string{"n1", "n2"} {
			s := c.Member(name).Node.Status()
			require.Empty(t, s.ClusterID)
			require.Equal(t, raftnode.RoleStarting, s.Role)
			require.Contains(t, s.Problem, "n3 at n3:7700")
		}
		c.Restart("n3")
		write(t, c, "with all nodes")
	})
}

// A node whose list of peers is wrong reports that, until the other nodes have reported their
// addresses.
func TestBootstrap_ReportsAWrongPeer(t *testing.T) {
	cfg := clusterConfig{Configure: func(rc *raftnode.Config) {
		if rc.Name == "n1" { // two addresses are swapped
			rc.Peers[1].Address, rc.Peers[2].Address = rc.Peers[2].Address, rc.Peers[1].Address
		}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		for _, m := range c.Members {
			c.Kill(m.Name)
			c.Wipe(m.Name)
		}
		c.Restart("n1")
		c.Restart("n3")
		time.Sleep(10 * time.Second) // virtual
		require.Contains(t, c.Member("n1").Node.Status().Problem, "answers as node n3, configured is n2")
		require.Empty(t, c.Member("n1").Node.Status().ClusterID)
		c.Restart("n2")
		write(t, c, "with all nodes")
	})
}

func TestRestart_OfAllNodesKeepsTheState(t *testing.T) {
	need.RealTime(t)
	d := newDirs(t)
	d.snapshotBytes = 32 << 10
	c := d.cluster(t, 3)
	defer c.Close()
	fill(t, c, 0)
	write(t, c, "last")
	c.RequireConverged()
	want := digest(c.Leader().Machine)
	ids := map[string]string{}
	for _, m := range c.Members {
		ids[m.Name] = m.Node.Status().ServerID
		c.Kill(m.Name)
	}
	restartAll(c)
	c.RequireConverged()
	require.Equal(t, want, digest(c.Leader().Machine))
	for _, m := range c.Members {
		require.Equal(t, ids[m.Name], m.Node.Status().ServerID)
	}
	write(t, c, "after")
}

func TestRejoin_WipedNode(t *testing.T) {
	inCluster(t, compacting, func(t *testing.T, c *cluster) {
		fill(t, c, 0)
		leader, others := followers(c)
		wiped := others[0]
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		old := wiped.Node.Status().ServerID
		_, _, err := leader.Node.Rejoin(ctx, wiped.Name)
		require.ErrorContains(t, err, "nothing to do")
		_, _, err = wiped.Node.Rejoin(ctx, leader.Name)
		require.ErrorIs(t, err, raftnode.ErrNotLeader)

		c.Kill(wiped.Name)
		_, _, err = leader.Node.Rejoin(ctx, wiped.Name)
		require.ErrorContains(t, err, "empty data directory")
		c.Wipe(wiped.Name)
		c.Restart(wiped.Name)
		c.Eventually("the wiped node to wait", func() bool { return wiped.Node.Status().Role == raftnode.RoleWaiting })
		removed, added, err := leader.Node.Rejoin(ctx, wiped.Name)
		require.NoError(t, err)
		require.Equal(t, old, removed)
		require.Equal(t, wiped.Node.Status().ServerID, added)
		write(t, c, "with three nodes again")
		c.RequireConverged()
		servers := leader.Node.Status().Servers
		require.Len(t, servers, 3)
		for _, s := range servers {
			require.True(t, s.Voter)
			require.NotEqual(t, old, s.ID)
		}
		c.Kill(leader.Name)
		write(t, c, "its vote counts")
	})
}

// The leader is cut off during Rejoin. A second call completes the work.
func TestRejoin_IsRepeatable(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "committed")
		leader, others := followers(c)
		wiped := others[0]
		c.Kill(wiped.Name)
		c.Wipe(wiped.Name)
		c.Restart(wiped.Name)
		old := wiped.Node.Status().ServerID
		c.Network.Cut(leader.Address, wiped.Address)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _, err := leader.Node.Rejoin(ctx, wiped.Name)
		require.Error(t, err)
		c.Heal()
		r := leader.Node.Raft()
		for _, s := range leader.Node.Status().Servers {
			if s.Name == wiped.Name { // like an earlier attempt that was interrupted
				require.NoError(t, r.RemoveServer(raft.ServerID(s.ID), 0, 0).Error())
			}
		}
		require.NoError(t, r.AddNonvoter(raft.ServerID(old), raft.ServerAddress(wiped.Address), 0, 0).Error())

		// The data directory is emptied again, so the server that was added is lost, too.
		c.Kill(wiped.Name)
		c.Wipe(wiped.Name)
		c.Restart(wiped.Name)
		ctx, cancel = context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		removed, added, err := c.Leader().Node.Rejoin(ctx, wiped.Name)
		require.NoError(t, err)
		require.Equal(t, old, removed)
		require.Equal(t, wiped.Node.Status().ServerID, added)
		c.RequireConverged()
	})
}

// After a rejoin the leader reports no problem, although its Raft still calls the removed server.
func TestRejoin_LeavesNoProblem(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "before")
		leader, others := followers(c)
		c.Kill(others[0].Name)
		time.Sleep(time.Minute) // Raft retries ever less often
		c.Wipe(others[0].Name)
		c.Restart(others[0].Name)
		rejoin(t, c, others[0])
		c.Eventually("no problem", func() bool { return leader.Node.Status().Problem == "" })
		never(t, 20*time.Second, "a problem after the rejoin", func() bool { return leader.Node.Status().Problem != "" })
	})
}

func TestPeers_RefuseAnotherCluster(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "ours")
		m := c.Leader()
		i := raftnodetest.Intruder{Network: c.Network, Cluster: "feedfeedfeedfeed", As: "n9-00000000", To: m.Node.Status().ServerID}
		conn, w, err := i.Greet(context.Background(), m.Address, musterv1.PeerHello_PURPOSE_RAFT)
		require.NoError(t, err)
		require.Contains(t, w.GetError(), "feedfeedfeedfeed")
		require.Contains(t, w.GetError(), m.Node.Status().ClusterID)
		require.True(t, ended(conn))
		conn.Close()

		conn, w, err = i.Greet(context.Background(), m.Address, musterv1.PeerHello_PURPOSE_ADOPT)
		require.NoError(t, err)
		require.NotEmpty(t, w.GetError(), "a stranger cannot give a node a cluster id")
		conn.Close()

		conn, w, err = i.Greet(context.Background(), m.Address, musterv1.PeerHello_PURPOSE_PROBE)
		require.NoError(t, err)
		require.Empty(t, w.GetError())
		require.Equal(t, m.Node.Status().AppliedIndex, w.GetAppliedIndex())
		conn.Close()
	})
}

func TestPeers_SilentConnectionIsClosed(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		conn, err := c.Network.Dialer("silent")(context.Background(), c.Members[0].Address)
		require.NoError(t, err)
		began := time.Now()
		require.True(t, ended(conn))
		require.Equal(t, 2*time.Second, time.Since(began))
		conn.Close()
	})
}

// ended waits until the other end has closed a connection.
func ended(conn net.Conn) bool {
	_, err := conn.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}
