package raftnode_test

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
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
