package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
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

func TestUsage_ReadingDistinguishesIdleFromUnknown(t *testing.T) {
	valuesOf := func(used keeper.Usage, gpus *musterv1.GPUUsage) []float64 {
		r := (&Agent{}).readingOf(&run{}, used, gpus)
		return []float64{r.CPUSeconds, r.MemoryBytes, r.GPUPercent, r.GPUMemoryBytes}
	}
	idle := &musterv1.GPUUsage{BusyPercent: new(uint32(0)), MemoryBytes: 5, TotalMemoryBytes: 80}
	require.Equal(t, []float64{0, 9, 0, 5}, valuesOf(keeper.Usage{Memory: 9}, idle))
	unknown := []float64{series.None, series.None, series.None, series.None}
	require.Equal(t, unknown, valuesOf(keeper.Usage{}, &musterv1.GPUUsage{}))
}

func TestUsage_OwnDevices(t *testing.T) {
	all := []string{"4", "5", "6", "7"}
	for ranks, want := range map[uint32][]string{0: all, 2: {"6", "7"}, 3: all, 4: {"5"}} {
		order := &musterv1.SpawnOrder{Devices: all, LocalRank: 1, LocalWorldSize: ranks}
		require.Equal(t, want, ownDevices(order), ranks)
		order.Exec = &musterv1.Exec{DevicesPerProc: 4}
		require.Equal(t, all, ownDevices(order), ranks)
	}
}
