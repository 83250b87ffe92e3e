package raftnode_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A leader reads the end of its log before it waits to call a follower again, and its commit index
// afterwards. So a message without entries can commit more than it has compared.
func TestCommit_CoversOnlyComparedEntries(t *testing.T) {
	for range 5 { // The leader must be waiting when its disk returns, which it mostly is.
		withLateMessages(t, func(t *testing.T, c *lateCluster, old, next, third *member) {
			c.Network.Refuse(old.Address, next.Address)
			c.Network.Refuse(old.Address, third.Address)
			old.Term().Submit(t.Context(), line("never committed"))

			c.hold(next, third, voteResponses)
			c.stand(next)
			resume := c.disks[next.Name].hang() // before its first entry
			c.releaseAll()
			time.Sleep(700 * time.Millisecond)
			resume()
			c.Heal()
			c.requireSafety()
			require.NotContains(t, lines(old), "never committed")
		})
	}
}

// A leader waits to call a follower again. Meanwhile it is deposed, and takes the log and the
// commit index of its successor. The follower is still in the old term, and would accept both.
func TestCommit_DeposedLeaderSendsNothing(t *testing.T) {
	for range 25 { // The leader must be waiting when it is deposed, which it is in a third of the runs.
		withLateMessages(t, func(t *testing.T, c *lateCluster, old, next, third *member) {
			before := third.Node.Status()
			c.hold(next, third, voteRequests|appends|heartbeats)
			c.hold(third, old, preVoteRequests)
			c.hold(third, next, preVoteRequests)
			c.Network.Refuse(old.Address, third.Address)
			require.True(t, c.tryWrite(old.Term(), "without the third"))
			time.Sleep(2 * time.Second)

			c.elect(next)
			c.Heal()
			settle()
			require.Equal(t, before.Term, third.Node.Status().Term)
			require.Equal(t, before.LastIndex, third.Node.Status().LastIndex, "it has got a message of the deposed leader")
			c.releaseAll()
			c.requireSafety()
		})
	}
}
