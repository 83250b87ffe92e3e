package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestShell_LeavesTheQueueWithoutItsCaller: only the owner's queries by name keep an attended world
// waiting, also under a leader that never saw that caller.
func TestShell_LeavesTheQueueWithoutItsCaller(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		admin, ann := c.Client(), c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		JoinGPUHost(t, c, "a")
		submit(t, ann, "batch", 5)
		for _, request := range []*musterv1.UpsertWorldRequest{job("runs", 1), job("kept", 5), job("left", 5)} {
			request.Labels = []*musterv1.Label{{Key: fsm.AttendedLabel}}
			_, err := ann.Cluster().UpsertWorld(Soon(t), request)
			require.NoError(t, err)
		}
		c.Kill(c.Leader())
		query := func(by *client.Client, world string) int {
			queue, err := by.Cluster().Queue(Soon(t), &musterv1.QueueRequest{Worlds: []string{world}})
			require.NoError(t, err)
			return len(queue.Worlds)
		}
		for range 2 {
			time.Sleep(25 * time.Second)
			require.Equal(t, 2, query(ann, "kept")+query(admin, "left"))
			require.Len(t, queueOf(t, ann).Worlds, 3)
		}
		time.Sleep(25 * time.Second)
		require.Equal(t, 2, query(ann, "kept")+query(ann, "batch"))
		require.Zero(t, query(ann, "left"))
		left, err := ann.Cluster().WaitWorld(Soon(t), "left", 0, client.UntilEnded)
		require.NoError(t, err)
		require.Contains(t, left.Condition.Reason, "its caller has gone")
		_, err = ann.Cluster().WaitWorld(Soon(t), "runs", 0, client.UntilLive)
		require.NoError(t, err)
	})
}
