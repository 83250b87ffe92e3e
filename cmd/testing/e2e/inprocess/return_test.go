package inprocess

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode/raftnodetest"
	"muster/transport/client"
)

// In a crowd, a member opens its session at the likely successor, which holds it until the
// election is over. If another server wins, the redirect costs a second call.
func TestMember_ReturnsWithOneCall(t *testing.T) {
	const crowd, watched = 200, 8
	for name, calls := range map[string]int{"the first server wins": 1, "its log is shorter": 2} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) {
				others := c.ClientAt("crowd")
				CreateWorld(t, others, "w", crowd+watched)
				for rank := range uint32(crowd) {
					Join(t, others, "w", watched+rank)
				}
				var handshakes atomic.Int64
				access := c.Access
				access.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					conn, err := c.Network.Dialer("client")(ctx, address)
					if err == nil {
						handshakes.Add(1)
					}
					return conn, err
				}
				var members []*client.Member
				for rank := range uint32(watched) {
					members = append(members, Join(t, c.ClientAs(access, ""), "w", rank))
				}
				time.Sleep(3 * time.Second) // until they are connected to all servers

				leader, first, second := c.leaderAndFollowers()
				if calls == 2 {
					c.Network.Cut(leader.Address, first.Address)
					CreateWorld(t, others, "more", 1)
				}
				before := callsTo(t, c, first) + callsTo(t, c, second)
				handshakes.Store(0)
				c.Network.Isolate("crowd")
				c.Network.ImpairBoth(raftnodetest.Fault{From: first.Name, To: second.Name, Delay: 15 * time.Millisecond})
				killed := time.Now()
				c.Kill(leader)
				time.Sleep(time.Second)
				for _, m := range members {
					require.True(t, m.Lease().After(killed.Add(time.Duration(m.Timeouts().GetLeaseNs()))), "it has not returned")
				}
				require.Equal(t, calls*watched, callsTo(t, c, first)+callsTo(t, c, second)-before)
				require.Zero(t, handshakes.Load())
			})
		})
	}
}

// callsTo counts the searches and the sessions that a node has received.
func callsTo(t *testing.T, c *Cluster, m *Member) (calls int) {
	for name, value := range scrape(t, c, m) {
		ofMembers := strings.HasSuffix(name, "FindLeader") || strings.HasSuffix(name, "Session")
		if name == "muster_sessions" || ofMembers && strings.HasPrefix(name, "muster_grpc_requests_total") {
			calls += int(value)
		}
	}
	return calls
}
