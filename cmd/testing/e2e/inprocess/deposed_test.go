package inprocess

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The leader has lost its majority, and learns of that during the call. Its refusal must be one
// that clients retry, since they repeat these calls after no other error.
func TestDeposedLeader_RefersOperatorsToTheNext(t *testing.T) {
	for name, request := range map[string]func(c *Cluster, follower *Member) proto.Message{
		"rejoin":   func(_ *Cluster, m *Member) proto.Message { return &musterv1.RejoinNodeRequest{Node: m.Name} },
		"transfer": func(_ *Cluster, m *Member) proto.Message { return &musterv1.TransferLeaderRequest{Node: m.Name} },
		"remove":   func(c *Cluster, m *Member) proto.Message { return c.removal(m, "") },
	} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, Open, func(t *testing.T, c *Cluster) {
				leader, first, second := c.leaderAndFollowers()
				q := request(c, first)
				c.Network.Cut(leader.Address, first.Address)
				c.Network.Cut(leader.Address, second.Address)
				err := call(t, c.Conn(leader), q)
				require.Equal(t, musterv1.Reason_REASON_NO_LEADER, Reason(err), "%v", err)
			})
		})
	}
}

func TestDeposedLeader_NeedsNoTransferToAnyNode(t *testing.T) {
	Bubble(t, Open, func(t *testing.T, c *Cluster) {
		leader, first, second := c.leaderAndFollowers()
		c.Network.Cut(leader.Address, first.Address)
		c.Network.Cut(leader.Address, second.Address)
		require.NoError(t, call(t, c.Conn(leader), &musterv1.TransferLeaderRequest{}))
	})
}
