package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/gpu"
)

func TestGPUWatch(t *testing.T) {
	t.Parallel()
	const missing, unknown, s = -2, gpu.Unknown, time.Second
	var w gpuWatch
	now := time.Now()
	for _, step := range []struct {
		what             string
		after, age, idle time.Duration
		second, mean     int64 // per cent; the first GPU is always idle
	}{
		{"a sample of its predecessor", 0, s, 0, 0, unknown},
		{"the first of its own", s, 0, 0, 0, 0},
		{"the next", 9 * s, 0, 9 * s, 0, 0},
		{"the same again", 9 * s, 9 * s, 9 * s, 0, 0},
		{"hardly busy", s, 0, 0, 1, 1},
		{"idle after work", s, 0, 0, 0, 0},
		{"N/A", s, 0, 0, unknown, unknown},
		{"idle after N/A", s, 0, 0, 0, 0},
		{"no sample", s, 0, 0, missing, unknown},
		{"idle after none", s, 0, 0, 0, 0},
		{"the agent was paused", time.Hour, 0, 0, 0, 0},
		{"out of range", s, 0, 0, 900, 50},
	} {
		now = now.Add(step.after)
		w.update(now, []string{"0", "1"}, func(device string) (gpu.Sample, bool) {
			busy := map[string]int64{"1": step.second}[device]
			return gpu.Sample{At: now.Add(-step.age), Busy: busy}, busy != missing
		})
		mean := int64(unknown)
		if w.usage != nil && w.usage.BusyPercent != nil {
			mean = int64(*w.usage.BusyPercent)
		}
		require.Equal(t, step.mean, mean, step.what)
		require.EqualValues(t, step.idle, w.usage.GetIdleNs(), step.what)
	}
}
