package cli

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// version1 is a server with rules of version 1 and one world.
type version1 struct {
	fake
	got atomic.Pointer[musterv1.RestartRequest]
}

func (*version1) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	return &musterv1.FindLeaderResponse{MachineVersion: 1}, nil
}

func (*version1) Status(context.Context, *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	return &musterv1.StatusResponse{Leader: &musterv1.LeaderHint{}, State: &musterv1.StateStatus{MachineVersion: 1}}, nil
}

func (*version1) View(context.Context, *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	return &musterv1.ViewResponse{Worlds: []*musterv1.WorldView{{World: "w", Generation: 3, Spec: &musterv1.WorldSpec{Exec: &musterv1.Exec{
		Program: "old", Args: []string{"x"}, WorkingDirectory: "/srv", DevicesPerProc: 2, MasterPort: 7,
		Variables: []*musterv1.Label{{Key: "A", Value: "1"}, {Key: "B"}}, Secrets: []*musterv1.SecretVariable{{Name: "KEY"}},
	}}}}}, nil
}

func (v *version1) Restart(_ context.Context, req *musterv1.RestartRequest) (*musterv1.RestartResponse, error) {
	v.got.Store(req)
	return &musterv1.RestartResponse{Ranks: 1}, nil
}

func TestWorldUpdate_UnderRulesOfVersion1(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	old, server := &version1{}, grpc.NewServer()
	musterv1grpc.RegisterSystemServiceServer(server, old)
	musterv1grpc.RegisterClusterServiceServer(server, old)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	code, _, errs := muster(t, "--servers", listener.Addr().String(), "--insecure",
		"world", "update", "w", "--unset-env", "B", "--master-port", "0", "--", "new")
	require.Zero(t, code, errs)
	require.Contains(t, errs, "has dropped the secret variables KEY")
	got := old.got.Load()
	want := &musterv1.RestartRequest{Meta: got.Meta, World: "w", All: true, Generation: 3, Exec: &musterv1.Exec{
		Program: "new", WorkingDirectory: "/srv", DevicesPerProc: 2, Variables: []*musterv1.Label{{Key: "A", Value: "1"}},
	}}
	require.True(t, proto.Equal(want, got), "%v", got)
}
