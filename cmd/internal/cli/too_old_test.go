package cli

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// tooOld is the only server of a cluster with rules of version 6.
type tooOld struct{ fake }

func (*tooOld) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	return &musterv1.FindLeaderResponse{MachineVersion: 6}, nil
}

func (*tooOld) Status(context.Context, *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	return &musterv1.StatusResponse{
		Leader: &musterv1.LeaderHint{Node: "n1"},
		Nodes:  []*musterv1.NodeStatus{{Name: "n1", MachineVersion: 6, TermPublished: true}},
		State:  &musterv1.StateStatus{MachineVersion: 6, Pool: &musterv1.PoolStatus{Lost: 1}},
	}, nil
}

func TestTooOldCluster_CommandsSayWhatToUpgrade(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer()
	musterv1grpc.RegisterClusterServiceServer(server, &tooOld{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)

	p := &kindsPool{server: listener.Addr().String()}
	for _, line := range []string{
		"submit --export NONE -- true", "jobs", "ps train", "logs 42", "wait train", "cancel train", "queue", "uncordon a,b",
		"world update w --env A=1", "sbatch --export NONE --wrap true", "squeue", "scancel 42", "srun true",
	} {
		p.expect(t, line, 1, `the cluster is too old: .*upgrade n1 to v1\.6\.0`)
	}
	p.expect(t, "status", 0, `Rules: +version 6\n`)
	p.expect(t, "state save "+filepath.Join(t.TempDir(), "state"), 0, ``)
}
