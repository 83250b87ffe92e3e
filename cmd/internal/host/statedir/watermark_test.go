package statedir

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func orderOfCluster(cluster string, number uint64) *client.Rank {
	return &client.Rank{Number: number, Order: &musterv1.SpawnOrder{ClusterId: cluster}}
}

func TestWatermark_CoversTheOrdersOfEarlierBoots(t *testing.T) {
	dir := openStateDir(t)
	start := func(boot string) Watermark {
		dir.machine = bootedMachine{machine.Local(), boot, false}
		return dir.ReadWatermark()
	}
	w := start("first")
	require.NoError(t, w.Cover(orderOfCluster("a", 5), 5))
	require.NoError(t, w.Cover(orderOfCluster("a", 9), 12))
	w = start("first")
	require.False(t, w.MayHaveRun(orderOfCluster("a", 12)), "only the agent has ended, so no file is lost")
	for range 2 {
		w = start("second")
		require.True(t, w.MayHaveRun(orderOfCluster("a", 12)))
		require.False(t, w.MayHaveRun(orderOfCluster("a", 13)))
		require.False(t, w.MayHaveRun(orderOfCluster("b", 12)))
		require.NoError(t, w.Cover(orderOfCluster("a", 13), 13))
	}
	require.NoError(t, w.Cover(orderOfCluster("b", 2), 2))
	require.NoError(t, os.Remove(w.path))
	require.NoError(t, w.Cover(orderOfCluster("b", 3), 3))
	w = start("third")
	require.True(t, w.MayHaveRun(orderOfCluster("b", 3)))
	require.False(t, w.MayHaveRun(orderOfCluster("b", 4)))
}

func TestWatermark_WritesOnceForOrdersThatHaveArrived(t *testing.T) {
	dir := openStateDir(t)
	m := &bootedMachine{machine.Local(), "first", false}
	dir.machine = m
	w := dir.ReadWatermark()
	require.NoError(t, w.Cover(orderOfCluster("a", 1), 8))
	m.full = true
	require.NoError(t, w.Cover(orderOfCluster("a", 8), 10))
	require.Error(t, w.Cover(orderOfCluster("a", 9), 10))
	require.Error(t, w.Cover(orderOfCluster("a", 10), 10), "a write that has failed covers nothing")
}
