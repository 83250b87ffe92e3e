package inprocess

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/server"
)

// Leadership changes again and again, to other nodes and back to the same one within a moment,
// while clients write and members report. No term outlives its leadership, no write is lost or
// applied twice, no member expires, and no goroutine remains. It runs 1000 rounds with
// MUSTER_LONG=1, which take a minute, and 100 otherwise.
func TestLeadership_LostAndWon1000Times(t *testing.T) {
	rounds := 100
	if os.Getenv("MUSTER_LONG") != "" {
		rounds = 1000
	}
	Bubble(t, Open, func(t *testing.T, c *Cluster) { // an intruder starts the elections
		cl := c.Client()
		CreateWorld(t, cl, "w", 3)
		var members []*client.Member
		var incarnations []uint64
		for rank := range uint32(3) {
			m := Join(t, cl, "w", rank)
			members, incarnations = append(members, m), append(incarnations, m.Incarnation())
		}
		writing, stop := context.WithCancel(context.Background())
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		written := make([]int, 2)
		for i := range written {
			cl := c.Client()
			writers.Go(func() { written[i] = label(t, writing, cl.Cluster(), fmt.Sprint("writer-", i)) })
		}

		const warm = 12 // until every node has led, and all are connected
		for i := range warm {
			loseAndWin(t, c, i)
		}
		time.Sleep(5 * time.Second)
		before, clock := runtime.NumGoroutine(), clusterTime(c)
		for i := range rounds {
			loseAndWin(t, c, i)
		}
		time.Sleep(5 * time.Second)
		require.Less(t, runtime.NumGoroutine(), before+rounds/2, "one goroutine per leadership would be %d", rounds)
		require.Greater(t, clusterTime(c), clock, "entries were applied")

		stop()
		writers.Wait()
		for i, n := range written {
			require.Greater(t, n, rounds/2, "writer %d", i)
		}
		for i, m := range members {
			require.NoError(t, m.Err())
			require.Equal(t, incarnations[i], m.Incarnation(), "rank %d has joined again", i)
		}
		for _, m := range c.Members {
			require.Zero(t, m.Node.System().Stats().Expired)
		}
		require.Equal(t, musterv1.Status_STATUS_LIVE, c.Status("w"))
		c.RequireConverged()
	})
}

// label adds labels to worlds, one after another, each under the condition that the labels are as
// its last write left them. So a write that is lost or applied twice makes the next one fail. It
// returns the number of writes.
func label(t *testing.T, ctx context.Context, cluster *client.Cluster, name string) int {
	const perWorld = 50
	var spec *musterv1.WorldSpec
	var revision uint64
	n := 0
	for ; ctx.Err() == nil; n++ {
		if n%perWorld == 0 {
			spec = &musterv1.WorldSpec{World: fmt.Sprint(name, "-", n/perWorld), Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1}
			revision = 0
		}
		limited, cancel := context.WithTimeout(context.Background(), Patience)
		answer, err := cluster.UpsertWorld(limited, &musterv1.UpsertWorldRequest{
			Spec: spec, Labels: []*musterv1.Label{{Key: fmt.Sprint("n", n), Value: "added"}}, LabelRevision: revision,
		})
		cancel()
		if err != nil || !answer.GetChanged() || answer.GetLabelRevision() <= revision {
			t.Errorf("write %d of %s at %d: %v, %v", n, name, revision, answer, err)
			return n
		}
		revision = answer.GetLabelRevision()
		time.Sleep(50 * time.Millisecond)
	}
	return n
}

// clusterTime returns the cluster time, which advances with each sealed entry.
func clusterTime(c *Cluster) int64 {
	_, state, _ := c.Leader().Node.Status()
	return state.GetClockNs()
}

// loseAndWin ends the current leadership in one of several ways, and waits for the next one,
// possibly of the same node.
func loseAndWin(t *testing.T, c *Cluster, round int) {
	t.Helper()
	leader := c.Leader()
	_, term, _ := leader.Node.System().Leading()
	old := leader.Node.System().TermContext()
	switch round % 5 {
	case 0, 1: // to the same node at once, also twice before it notices
		bounce(t, c, leader, 1+round%5)
	case 2: // to another node, by a transfer
		if err := leader.Node.TransferLeadership(Within(t, 10*time.Second), ""); err != nil {
			require.ErrorIs(t, err, server.ErrNotLeader) // an earlier bounce still has effects
		}
	case 3: // to the first node that notices
		bounce(t, c, leader, 0)
	case 4: // to another node by force, and back at once
		bounce(t, c, c.Members[round/5%3], 1)
		bounce(t, c, leader, 1)
	}
	c.Eventually("another leadership", func() bool {
		next := c.Leader()
		_, now, ok := next.Node.System().Leading()
		return ok && now > term
	})
	c.Eventually("the end of the old term", func() bool {
		for _, m := range c.Members {
			if _, now, ok := m.Node.System().Leading(); ok && now <= term {
				return false
			}
		}
		return old.Err() != nil
	})
	time.Sleep(time.Duration(round%7) * 10 * time.Millisecond)
}

// bounce makes a node follow, by a vote request of a later term, and then stand for election at
// once, as often as again says.
func bounce(t *testing.T, c *Cluster, m *Member, again int) {
	t.Helper()
	s, _, _ := m.Node.Status()
	trans := raftnodetest.Intruder{Network: c.Network, Cluster: m.Node.ClusterID(), As: s.ServerId, To: s.ServerId}.Transport()
	defer trans.Close()
	defer trans.CloseStreams()
	id, address := raft.ServerID(s.ServerId), raft.ServerAddress(m.Address)
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(s.ServerId), Addr: []byte("elsewhere")}
	down := func() {
		s, _, _ := m.Node.Status()
		var vote raft.RequestVoteResponse
		require.NoError(t, trans.RequestVote(id, address, &raft.RequestVoteRequest{
			RPCHeader: header, Term: s.RaftTerm + 1, LastLogIndex: 1, LastLogTerm: 1, LeadershipTransfer: true,
		}, &vote))
		require.False(t, vote.Granted)
	}
	down()
	for i := range again {
		if i > 0 {
			down()
		}
		var stands raft.TimeoutNowResponse
		require.NoError(t, trans.TimeoutNow(id, address, &raft.TimeoutNowRequest{RPCHeader: header}, &stands))
		if i+1 < again {
			c.Eventually("the node to lead", func() bool { return m.Node.Elected() })
		}
	}
}
