package agent

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/version"
)

// olderServer is a single server of the release before version.OldestRelease.
type olderServer struct {
	musterv1grpc.UnimplementedClusterServiceServer
}

func (olderServer) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	return &musterv1.FindLeaderResponse{MachineVersion: version.Oldest - 1}, nil
}

func (olderServer) Status(context.Context, *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	return &musterv1.StatusResponse{Nodes: []*musterv1.NodeStatus{{Name: "n1", MachineVersion: version.Oldest - 1}}}, nil
}

func TestJoin_AwaitsTheUpgradeOfAnOlderCluster(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	older := grpc.NewServer()
	musterv1grpc.RegisterClusterServiceServer(older, olderServer{})
	go func() { _ = older.Serve(listener) }()
	t.Cleanup(older.Stop)
	var isUpgraded atomic.Bool
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		if !isUpgraded.Load() {
			address = listener.Addr().String()
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	_, agent := startAgentWith(t, nil, func(cfg *Config) {
		c, err := client.New(client.Config{Servers: cfg.Client.Servers(), Insecure: true, Dial: dial})
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close() })
		cfg.Client, cfg.State = c, statedir.None()
	})
	require.Eventually(t, func() bool { return strings.Contains(agent.Status(), "upgrade n1 to v1.6.0") }, patience, 5*time.Millisecond)

	isUpgraded.Store(true)
	older.Stop()
	require.Eventually(t, func() bool { return agent.member.Load() != nil }, patience, 5*time.Millisecond)
}
