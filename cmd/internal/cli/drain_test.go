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
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)

	p := &kindsPool{server: listener.Addr().String()}
	p.expect(t, "drain a", 0, `host a is lost: if it is only disconnected`)
}

// olderRules is a server that takes no list of hosts.
type olderRules struct {
	musterv1grpc.UnimplementedSystemServiceServer
	musterv1grpc.UnimplementedClusterServiceServer
	changed chan string
}

func (*olderRules) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	return &musterv1.FindLeaderResponse{MachineVersion: 6}, nil
}

func (*olderRules) Status(context.Context, *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	status := exampleStatus()
	status.State.MachineVersion = 6
	return status, nil
}

func (*olderRules) Hosts(_ context.Context, q *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	answer := &musterv1.HostsResponse{}
	for _, name := range q.Hosts {
		answer.Hosts = append(answer.Hosts, &musterv1.HostView{Name: name})
	}
	return answer, nil
}

func (s *olderRules) ScheduleHost(_ context.Context, q *musterv1.ScheduleHostRequest) (*musterv1.ScheduleHostResponse, error) {
	s.changed <- q.Host
	return &musterv1.ScheduleHostResponse{}, nil
}

func TestUncordon_SendsSingleRequestsUnderOlderRules(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server, older := grpc.NewServer(), &olderRules{changed: make(chan string, 3)}
	musterv1grpc.RegisterSystemServiceServer(server, older)
	musterv1grpc.RegisterClusterServiceServer(server, older)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)

	p := &kindsPool{server: listener.Addr().String()}
	p.expect(t, "uncordon a,b", 0, `Host a is open\.\nHost b is open\.`)
	require.Len(t, older.changed, 2)
	require.Equal(t, []string{"a", "b"}, []string{<-older.changed, <-older.changed})
}
