package client

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func TestDropUnasked_ReadsWithoutForecastsUnderOlderRules(t *testing.T) {
	for _, read := range []interface {
		proto.Message
		GetForecast() bool
	}{
		&musterv1.QueueRequest{Forecast: true}, &musterv1.ListJobsRequest{Forecast: true}, &musterv1.FindJobRequest{Forecast: true},
		&musterv1.JobsRequest{Forecast: true}, &musterv1.ExplainRequest{Forecast: true},
	} {
		require.False(t, dropUnasked(read, 7))
		require.True(t, read.GetForecast())
		require.True(t, dropUnasked(read, 6))
		require.False(t, read.GetForecast())
		require.False(t, dropUnasked(read, 6))
	}
}
