package raftnode_test

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// In these tests a heartbeat overtakes other messages, as it may on its own connection. If it
// changes term or role beside Raft's main loop, acknowledged writes are lost (raft#695). All
// messages are those of real nodes, and none is late by as much as a timeout.

// A candidate learns of a later term, and then receives a vote of its own term.
func TestHeartbeat_LateVoteElectsNobody(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, b, a, third *member) {
		term := b.Term().Number()
		c.hold(a, b, voteResponses)
		c.hold(a, third, voteResponses)
		c.hold(b, a, voteRequests|appends)
		c.stand(a)
		c.elect(b)
		require.Equal(t, term+2, b.Term().Number())
		require.True(t, c.tryWrite(b.Term(), "by b"))
		c.awaitTerm(a, term+2)

		c.hold(b, a, heartbeats)
		c.hold(a, b, heartbeats|appends)
		c.release(a, third, voteResponses)
		time.Sleep(time.Millisecond)
		if second := a.Term(); second != nil {
			t.Errorf("%s leads in term %d, and %s in term %d", a.Name, second.Number(), b.Name, b.Term().Number())
			c.tryWrite(second, "by a")
		}
		c.releaseAll()
		c.requireSafety()
	})
}

// While a voter stores a term, a heartbeat of the term before arrives. The disk keeps the order.
func TestHeartbeat_TermNeverGoesBack(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, first, second, voter *member) {
		const write = 4 * time.Millisecond
		term := first.Term().Number()
		c.hold(second, voter, voteRequests|appends|heartbeats)
		c.elect(second)
		deposed := second.Term()
		time.Sleep(raftnode.DefaultTimeout / 5) // its first heartbeat is under way

		c.hold(second, first, appends|heartbeats)
		c.hold(first, second, voteRequests|appends|heartbeats)
		c.hold(first, voter, appends|heartbeats)
		c.disks[voter.Name].takes.Store(int64(write))
		c.stand(first)
		c.release(second, voter, heartbeats)
		time.Sleep(3 * write)
		require.Equal(t, raft.Leader, first.Node.Raft().State())
		assert.Equal(t, term+2, voter.Node.Raft().CurrentTerm(), "the term of %s after its vote", voter.Name)

		c.release(second, voter, appends)
		c.tryWrite(deposed, "by the deposed leader")
		c.releaseAll()
		c.requireSafety()
	})
}

// A leader learns of a later term, and then gets a proposal. An entry with the later term would be
// dropped because of its seal, but would win the next election for a log that lacks a write.
func TestHeartbeat_DeposedLeaderAppendsNothing(t *testing.T) {
	withLateMessages(t, func(t *testing.T, c *lateCluster, a, b, third *member) {
		old := a.Term()
		submitEntry := func(proposals int) { // as many as are in flight
			for range proposals {
				old.Submit(t.Context(), line("never acknowledged"))
			}
			time.Sleep(time.Millisecond)
		}
		c.hold(a, b, appends)
		c.hold(a, third, appends)
		c.hold(b, a, voteRequests|appends)
		submitEntry(1)
		submitEntry(1)
		submitEntry(2)
		c.elect(b)
		require.True(t, c.tryWrite(b.Term(), "by b"))
		c.awaitTerm(a, old.Number()+1)
		submitEntry(4)

		c.Network.Kill(b.Address)
		c.releaseAll()
		c.Kill(b.Name)
		c.Leader()
		c.Restart(b.Name)
		c.requireSafety()
	})
}
