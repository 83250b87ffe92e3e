package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// slowForecasts answers after the longest time that a leader takes for a dry run.
type slowForecasts struct {
	musterv1grpc.UnimplementedJobServiceServer
	calls atomic.Int32
}

func (s *slowForecasts) ForecastJob(ctx context.Context, _ *musterv1.ForecastJobRequest) (*musterv1.ForecastJobResponse, error) {
	s.calls.Add(1)
	return &musterv1.ForecastJobResponse{Cut: true}, sleep(ctx, 5*time.Second)
}

func TestForecastJob_AwaitsASlowAnswerInOneAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, jobs, server := newFakes(t), &slowForecasts{}, grpc.NewServer(grpc.WaitForHandlers(true))
		node := &fakeNode{address: "n1", server: server}
		f.nodes["n1"] = node
		musterv1grpc.RegisterClusterServiceServer(server, node)
		musterv1grpc.RegisterSystemServiceServer(server, node)
		musterv1grpc.RegisterMemberServiceServer(server, node)
		musterv1grpc.RegisterJobServiceServer(server, jobs)
		listener := f.network.Listen("n1")
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)

		answer, err := f.client(t, "n1").Cluster().ForecastJob(t.Context(), &musterv1.ForecastJobRequest{})
		require.NoError(t, err)
		require.True(t, answer.Cut)
		require.EqualValues(t, 1, jobs.calls.Load())
	})
}
