package cli

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// silentHost is a server whose drain stops nothing, since its host has not answered an order. That
// host is lost after the first look.
type silentHost struct {
	musterv1grpc.UnimplementedSystemServiceServer
	wasSeen atomic.Bool
}

func (*silentHost) ScheduleHost(context.Context, *musterv1.ScheduleHostRequest) (*musterv1.ScheduleHostResponse, error) {
	return &musterv1.ScheduleHostResponse{}, nil
}

func (s *silentHost) Hosts(context.Context, *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	host := &musterv1.HostView{Name: "a", Health: musterv1.Health_HEALTH_EXPIRED}
	if !s.wasSeen.Swap(true) {
		host.Health = musterv1.Health_HEALTH_ALIVE
		host.Places = []*musterv1.HostedPlace{{World: "train"}}
	}
	return &musterv1.HostsResponse{Hosts: []*musterv1.HostView{host}}, nil
}

func TestDrain_WarnsOfAHostThatIsLostWithoutAStop(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer()
	musterv1grpc.RegisterSystemServiceServer(server, &silentHost{})
	musterv1grpc.RegisterClusterServiceServer(server, &fake{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)

	p := &kindsPool{server: listener.Addr().String()}
	p.expect(t, "drain a", 0, `host a is lost: if it is only disconnected`)
}
