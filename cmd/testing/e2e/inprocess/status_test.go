package inprocess

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// TestStatus_DigestIsOfItsIndex: operators compare digests of nodes at the same index, so status
// must return a digest of exactly the index beside it.
func TestStatus_DigestIsOfItsIndex(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // it reads while an entry is applied
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		c.Leader()
		const enough, most = 20, 2000 // indexes that were seen, writes
		done, seenEnough := make(chan error, 1), atomic.Bool{}
		go func() {
			var err error
			for i := 0; i < most && err == nil && !seenEnough.Load(); i++ {
				_, err = cl.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{
					Spec: &musterv1.WorldSpec{World: fmt.Sprint("w", i), Shape: &musterv1.Shape{Open: true}},
				})
			}
			done <- err
		}()
		type shown struct {
			number uint64
			digest string
		}
		seen := map[uint64]shown{}
		for more := true; more; {
			select {
			case err := <-done:
				require.NoError(t, err)
				more = false
			default:
			}
			for _, m := range c.Members {
				s, _, _ := m.Node.Status()
				now := shown{s.Number, s.Digest}
				before, known := seen[s.AppliedIndex]
				if known {
					require.Equal(t, before, now, "at index %d", s.AppliedIndex)
				}
				seen[s.AppliedIndex] = now
			}
			seenEnough.Store(len(seen) > enough)
		}
		require.Greater(t, len(seen), enough)
	})
}

// TestStaleReads_TellTheirAge: a stale read names the node that answered and the age of its state;
// other reads do not. Without a leader, explain gives the reason.
func TestStaleReads_TellTheirAge(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		_, err := c.Client().Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{
			Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Open: true}},
		})
		require.NoError(t, err)
		c.RequireConverged()
		at := func(m *Member) musterv1grpc.SystemServiceClient {
			return musterv1grpc.NewSystemServiceClient(c.Conn(m))
		}
		var follower *Member
		for _, m := range c.Members {
			view, err := at(m).View(t.Context(), &musterv1.ViewRequest{Stale: true})
			require.NoError(t, err)
			require.Equal(t, m.Name, view.GetStaleness().GetNode())
			require.Less(t, time.Duration(view.Staleness.AgeNs), time.Second)
			if m == leader {
				require.Zero(t, view.Staleness.AgeNs)
			} else {
				follower = m
			}
			view, err = at(m).View(t.Context(), &musterv1.ViewRequest{})
			require.NoError(t, err)
			require.Nil(t, view.Staleness)
		}
		c.Kill(c.Others(follower)...)
		time.Sleep(10 * time.Second)
		view, err := at(follower).View(t.Context(), &musterv1.ViewRequest{Stale: true})
		require.NoError(t, err)
		require.InDelta(t, 10, time.Duration(view.GetStaleness().GetAgeNs()).Seconds(), 1)
		explained, err := at(follower).Explain(t.Context(), &musterv1.ExplainRequest{World: "w", Stale: true})
		require.NoError(t, err)
		require.Contains(t, strings.Join(explained.Notes, "\n"), "has no contact with a leader")
	})
}

// TestRegisterNode_OnlyAsItIs: no client can register a node with a newer version than it has.
func TestRegisterNode_OnlyAsItIs(t *testing.T) {
	Bubble(t, Open, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		for _, asked := range c.Members {
			cluster := musterv1grpc.NewClusterServiceClient(c.Conn(asked))
			for _, m := range c.Members {
				s, _, _ := m.Node.Status()
				is := &musterv1.NodeRecord{ServerId: s.ServerId, Name: s.Name, Address: s.Address, Version: s.Version, MachineVersion: s.MachineVersion}
				_, err := cluster.RegisterNode(t.Context(), &musterv1.RegisterNodeRequest{Node: is})
				require.NoError(t, err)
				is.MachineVersion = 99
				_, err = cluster.RegisterNode(t.Context(), &musterv1.RegisterNodeRequest{Node: is})
				require.Equal(t, musterv1.Reason_REASON_CONTRADICTS, Reason(err), "%v", err)
				malformed("another id", registerCall(s.Name, "n3-00000000"), "node.server_id", s.Name).check(t, c.Conn(asked))
			}
		}
		_, state, _ := leader.Node.Status()
		require.Empty(t, state.HeldBackBy, "no node is registered as newer than another")
	})
}

// TestStatus_NodeOfAnotherCluster: a node of a newer cluster has the name and the address of a lost
// one. Status shows neither its leader nor its state.
func TestStatus_NodeOfAnotherCluster(t *testing.T) {
	var stranger *Member
	alone := func(cfg *node.Config) {
		if stranger != nil {
			cfg.Peers = nil
		}
	}
	Bubble(t, alone, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 1)
		leader := c.Leader()
		for _, m := range c.Others(leader) {
			stranger = m
		}
		c.Kill(stranger)
		stranger.Wipe()
		c.Start(stranger)
		c.Eventually("the other cluster", func() bool { _, _, leads := stranger.Node.System().Leading(); return leads })
		status, err := musterv1grpc.NewClusterServiceClient(c.Conn(leader)).Status(Soon(t), &musterv1.StatusRequest{})
		require.NoError(t, err)
		require.Equal(t, leader.Name, status.GetLeader().GetNode())
		require.EqualValues(t, 1, status.GetState().GetWorlds())
		require.Contains(t, fmt.Sprint(status.Alarms), fmt.Sprintf("node %s at %s does not answer", stranger.Name, stranger.Address))
	})
}
