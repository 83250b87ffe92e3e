package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSample_OmitsOldValuesOfGPUs(t *testing.T) {
	t.Parallel()
	usage := &musterv1.HostUsage{Worlds: []*musterv1.HostUsage_World{{MemoryBytes: []uint64{5}, Gpus: []*musterv1.GPUUsage{{IdleNs: 1}}}}}
	old := (&sample{usage, time.Now().Add(-2 * maxGPUSampleAge)}).current().Worlds[0]
	require.Empty(t, old.Gpus)
	require.Equal(t, []uint64{5}, old.MemoryBytes)
	require.Len(t, (&sample{usage, time.Now()}).current().Worlds[0].Gpus, 1)
}
