package agent

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func orderOfCluster(cluster string, number uint64) *client.Rank {
	return &client.Rank{Number: number, Order: &musterv1.SpawnOrder{ClusterId: cluster}}
}

func TestWatermark_CoversTheOrdersOfEarlierBoots(t *testing.T) {
	dir := openStateDir(t)
	start := func(boot string) watermark {
		dir.machine = bootedMachine{&localMachine{}, boot, false}
		return dir.readWatermark()
	}
	w := start("first")
	require.NoError(t, w.cover(orderOfCluster("a", 5), 5))
	require.NoError(t, w.cover(orderOfCluster("a", 9), 12))
	w = start("first")
	require.False(t, w.mayHaveRun(orderOfCluster("a", 12)), "only the agent has ended, so no file is lost")
	for range 2 {
		w = start("second")
		require.True(t, w.mayHaveRun(orderOfCluster("a", 12)))
		require.False(t, w.mayHaveRun(orderOfCluster("a", 13)))
		require.False(t, w.mayHaveRun(orderOfCluster("b", 12)))
		require.NoError(t, w.cover(orderOfCluster("a", 13), 13))
	}
	require.NoError(t, w.cover(orderOfCluster("b", 2), 2))
	require.NoError(t, os.Remove(w.path))
	require.NoError(t, w.cover(orderOfCluster("b", 3), 3))
	w = start("third")
	require.True(t, w.mayHaveRun(orderOfCluster("b", 3)))
	require.False(t, w.mayHaveRun(orderOfCluster("b", 4)))
}

func TestWatermark_WritesOnceForOrdersThatHaveArrived(t *testing.T) {
	dir := openStateDir(t)
	machine := &bootedMachine{&localMachine{}, "first", false}
	dir.machine = machine
	w := dir.readWatermark()
	require.NoError(t, w.cover(orderOfCluster("a", 1), 8))
	machine.full = true
	require.NoError(t, w.cover(orderOfCluster("a", 8), 10))
	require.Error(t, w.cover(orderOfCluster("a", 9), 10))
	require.Error(t, w.cover(orderOfCluster("a", 10), 10), "a write that has failed covers nothing")
}

// The second agent finds no file of the rank, and the leader repeats its order.
func TestAgent_RunsNoOrderAgainAfterALossOfPower(t *testing.T) {
	dir := openStateDir(t)
	t.Run("before", func(t *testing.T) {
		dir.machine = bootedMachine{&localMachine{}, "first", false}
		_, agent := startAgent(t, dir, nil, "sleep 60")
		require.Eventually(t, func() bool { return agent.run(1) != nil }, time.Minute, 10*time.Millisecond)
	})
	require.False(t, dir.HasRanks())
	dir.machine = bootedMachine{&localMachine{}, "second", false}
	_, agent := startAgent(t, dir, nil, "sleep 60", "sleep 60")
	require.Eventually(t, func() bool { return agent.run(2) != nil }, time.Minute, 10*time.Millisecond)
	require.Nil(t, agent.run(1))
}
