package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestUsage_OneStallDoesNotStopTheSamples(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{
		time.Millisecond:       time.Second,
		100 * time.Millisecond: 5 * time.Second,
		2 * time.Second:        10 * time.Second,
		time.Hour:              10 * time.Second,
	} {
		require.Equal(t, want, pauseAfterSample(took), took)
	}
	require.Less(t, maxUsagePause, maxUnwatched, "each pause would reset the idle time of GPUs")
}
