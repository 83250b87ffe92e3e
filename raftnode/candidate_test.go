package raftnode_test

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// The last message of a dying leader is the beginning of a snapshot, and reaches a candidate. That
// node lacks an entry, so the third one can only be elected with its vote.
func TestElection_AfterASnapshotHasReachedACandidate(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "before")
		leader, others := followers(c)
		behind, ahead := others[0], others[1]
		leaderID, term := []byte(leader.Node.Status().ServerID), leader.Term().Number()
		c.Isolate(behind.Name)
		write(t, c, "without one node")
		c.Kill(ahead.Name)
		trans := dialRaft(t, c, behind, leader)
		defer trans.Close()
		c.Kill(leader.Name)
		c.Heal()
		time.Sleep(time.Minute) // the node that is left becomes a candidate

		snapshot := &raft.InstallSnapshotRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: leaderID, Addr: leaderID},
			Term:      term, SnapshotVersion: 1, Size: 100, Configuration: raft.EncodeConfiguration(raft.Configuration{}),
		}
		id, address := raft.ServerID(behind.Node.Status().ServerID), raft.ServerAddress(behind.Address)
		err := trans.InstallSnapshot(id, address, snapshot, &raft.InstallSnapshotResponse{}, strings.NewReader("cut off"))
		require.ErrorContains(t, err, "timeout")

		c.Restart(ahead.Name)
		write(t, c, "after")
		require.Equal(t, ahead.Name, c.Leader().Name)
	})
}

// A node that was ordered to stand loses the election, and gets a heartbeat of the winner. Then the
// winner dies. The loser lacks an entry, so the third node can only be elected with its vote.
func TestElection_AfterTheWinnerOfADuelHasDied(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, third, winner, loser *member) {
		c.hold(loser, third, voteRequests)
		c.hold(loser, winner, voteRequests)
		c.hold(winner, loser, appends)
		c.stand(loser)
		c.elect(winner)
		c.Eventually("a heartbeat", func() bool {
			leader, _ := loser.Node.Leader()
			return leader.Name == winner.Name
		})
		require.Equal(t, raft.Candidate, loser.Node.Raft().State())

		c.Network.Kill(winner.Address)
		c.releaseAll()
		c.Kill(winner.Name)
		require.Equal(t, third.Name, c.Leader().Name)
	})
}

// A candidate waits for pre-votes, and gets a late order to stand. It has computed that two votes
// are a majority, so it must not learn of a fourth voter.
func TestElection_CandidateKeepsItsMembers(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, leader, candidate, third *member) {
		c.hold(leader, candidate, heartbeats|appends)
		c.Eventually("a candidate", func() bool { return candidate.Node.Raft().State() == raft.Candidate })
		c.stand(candidate)
		leader.Node.Raft().AddVoter("n4-00000000", "n4-00000000", 0, 0)
		c.release(leader, candidate, appends)
		time.Sleep(raftnode.DefaultTimeout / 4)
		require.Len(t, third.Node.Status().Servers, 4)
		require.Equal(t, raft.Candidate, candidate.Node.Raft().State())
		require.Len(t, candidate.Node.Status().Servers, 3)

		c.releaseAll()
		c.Eventually("the change", func() bool { return len(candidate.Node.Status().Servers) == 4 })
	})
}

// The same holds for entries that would delete a configuration: that of a deposed leader, which had
// begun to remove a voter.
func TestElection_CandidateKeepsAnUncommittedConfiguration(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, old, next, third *member) {
		c.hold(old, next, appends|preVoteRequests)
		c.hold(old, third, appends|preVoteRequests)
		c.hold(next, old, heartbeats|appends)
		old.Node.Raft().RemoveServer(raft.ServerID(third.Node.Status().ServerID), 0, 0)
		time.Sleep(time.Millisecond)
		c.elect(next)
		c.Eventually("a candidate", func() bool { return old.Node.Raft().State() == raft.Candidate })
		c.stand(old)
		c.release(next, old, appends)
		time.Sleep(raftnode.DefaultTimeout / 4)
		require.Equal(t, raft.Candidate, old.Node.Raft().State())
		require.Len(t, old.Node.Status().Servers, 2)

		c.releaseAll()
		c.requireSafety()
		require.Len(t, old.Node.Status().Servers, 3)
	})
}

// Only a deposed leader has the promotion of a spare, so it needs three votes of four. The next
// leader reaches only the spare, and dies. If the spare had its entries, it would deny its vote.
func TestElection_AfterALeaderHasReachedOnlyASpare(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, old, next, third *member) {
		spare := c.join("n4", old)
		c.Eventually("the spare", func() bool { return len(spare.Node.Status().Servers) == 4 })
		c.RequireConverged()
		for _, m := range []*member{next, third, spare} {
			c.hold(old, m, appends|preVoteRequests)
		}
		c.hold(next, old, appends)
		c.hold(next, third, appends)
		id := spare.Node.Status().ServerID
		old.Node.Raft().AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0)
		time.Sleep(time.Millisecond)
		c.stand(next)
		time.Sleep(raftnode.DefaultTimeout / 4)
		require.Equal(t, raft.Leader, next.Node.Raft().State())

		c.Network.Kill(next.Address)
		c.releaseAll()
		c.Kill(next.Name)
		write(t, c.cluster, "after")
	})
}
