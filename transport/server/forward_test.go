package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/transport/rpcstatus"
)

// leaderlessNode has only the methods that do not read the state. Any other one panics.
type leaderlessNode struct{ Node }

func (leaderlessNode) Name() string                 { return "n2" }
func (leaderlessNode) Leader() *musterv1.LeaderHint { return nil }
func (leaderlessNode) Elected() bool                { return false }
func (leaderlessNode) Problem() string              { return "its disk hangs" }

// If each retry of each host visited all hosts, the servers would have no time to elect a leader.
func TestForward_RefusesWithoutReadingTheState(t *testing.T) {
	s := &Server{cfg: Config{Node: leaderlessNode{}}}
	_, err := s.forward(t.Context(), &musterv1.JoinRequest{}, nil, func(context.Context, any) (any, error) {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_LEADER, "not the leader")
	})
	require.Equal(t, musterv1.Reason_REASON_NO_LEADER, rpcstatus.Refusal(err).GetReason())
	require.ErrorContains(t, err, "node n2 knows of no leader: try again in a moment (its disk hangs)")
}

func TestPeers_ReplaceAStalledConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := raftnodetest.NewNetwork()
		other := grpc.NewServer()
		healthgrpc.RegisterHealthServer(other, health.NewServer())
		listener := network.Listen("n2:1")
		go func() { _ = other.Serve(listener) }()
		defer other.Stop()
		p := newPeers(network.Dialer("n1:1"))
		defer p.close()
		call := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 2*idlePing)
			defer cancel()
			conn, err := p.get("n2", "n2:1")
			require.NoError(t, err)
			_, err = healthgrpc.NewHealthClient(conn).Check(ctx, &healthgrpc.HealthCheckRequest{})
			return err
		}
		require.NoError(t, call())

		network.SetStalls(func(string, string, []byte) (int, time.Duration) { return 1, time.Hour })
		time.AfterFunc(time.Second, func() { network.SetStalls(nil) })
		require.Error(t, call())
		require.NoError(t, call())
	})
}
