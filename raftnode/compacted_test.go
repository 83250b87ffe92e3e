package raftnode_test

import (
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// A leader that has missed some responses sends what a follower has compacted by now.
func TestSnapshot_FollowerConfirmsWhatItHasCompacted(t *testing.T) {
	inCluster(t, compacting, func(t *testing.T, c *cluster) {
		write(t, c, "first")
		leader, others := followers(c)
		follower := others[0]
		old, term := leader.Node.Status().LastIndex, leader.Term().Number()
		for follower.Node.Status().SnapshotIndex < old+32 {
			fill(t, c, leader.Node.Status().LastIndex)
		}
		c.RequireConverged()
		before := follower.Node.Status()

		trans := dialRaft(t, c, follower, leader)
		defer trans.Close()
		leaderID := []byte(leader.Node.Status().ServerID)
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: leaderID, Addr: leaderID}
		id, address := raft.ServerID(before.ServerID), raft.ServerAddress(follower.Address)

		for sentIn, isCurrent := range map[uint64]bool{term: true, term - 1: false} {
			entries := &raft.AppendEntriesRequest{
				RPCHeader: header, Term: sentIn, PrevLogEntry: old - 1, PrevLogTerm: term,
				Entries: []*raft.Log{{Index: old, Term: term}}, LeaderCommitIndex: old,
			}
			var appended raft.AppendEntriesResponse
			require.NoError(t, trans.AppendEntries(id, address, entries, &appended))
			require.Equal(t, isCurrent, appended.Success)

			const state = "an older state"
			snapshot := &raft.InstallSnapshotRequest{
				RPCHeader: header, Term: sentIn, SnapshotVersion: 1, LastLogIndex: old, LastLogTerm: term,
				Size: int64(len(state)), Configuration: raft.EncodeConfiguration(raft.Configuration{}),
			}
			var installed raft.InstallSnapshotResponse
			require.NoError(t, trans.InstallSnapshot(id, address, snapshot, &installed, strings.NewReader(state)))
			require.Equal(t, isCurrent, installed.Success)
			require.Equal(t, term, installed.Term)
		}

		require.Equal(t, before.LastIndex, follower.Node.Status().LastIndex)
		write(t, c, "last")
		c.RequireConverged()
	})
}
