package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestMovedNode_IsFound: a node restarts at another address, and the configuration of the others
// still has the earlier one. It can lead, and clients find it.
func TestMovedNode_IsFound(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "before", 1)
		moved, asked := c.Members[0], c.Members[1]
		c.Kill(moved)
		moved.Address = "elsewhere:7380"
		c.Start(moved)
		c.Eventually("the moved node to lead", func() bool {
			if c.Leader() == moved {
				return true
			}
			_ = c.Leader().Node.TransferLeadership(Within(t, 10*time.Second), moved.Name)
			return false
		})
		cl, err := client.New(client.Config{Servers: []string{asked.Address}, Keys: Root.Keys, Dial: c.Network.Dialer("client")})
		require.NoError(t, err)
		defer cl.Close()
		CreateWorld(t, cl, "after", 1)
		leader, err := cl.Cluster().FindLeader(t.Context())
		require.NoError(t, err)
		require.Equal(t, moved.Address, leader.GetAddress())
		status, err := cl.Cluster().Status(t.Context(), &musterv1.StatusRequest{})
		require.NoError(t, err)
		require.Equal(t, moved.Address, status.GetNodes()[0].GetAddress())
		require.Empty(t, status.GetAlarms())
	})
}
