package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestGang_WaitsAsAWholeAcrossLeaders: the trainer would fit at once, but no role of the job gets
// a host before all do. A new leader keeps that, and the gang's reservation.
func TestGang_WaitsAsAWholeAcrossLeaders(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a, b := c.Client(), JoinGPUHost(t, c, "a"), JoinGPUHost(t, c, "b")
		submit(t, cl, "first", 1, limited(time.Hour))
		_, err := cl.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{Job: "rl", Roles: []*musterv1.RoleSpec{
			{Name: "trainer", World: job("", 4).Spec}, {Name: "rollout", World: job("", 2).Spec, Replicas: 2},
		}}})
		require.NoError(t, err)
		worlds := []string{"rl-trainer-0", "rl-rollout-0", "rl-rollout-1"}
		runs := func() (n int) {
			for _, world := range worlds {
				n += len(a.Runs(world)) + len(b.Runs(world))
			}
			return n
		}
		for _, world := range worlds {
			c.AwaitStatus(world, Pending)
		}

		c.ReplaceLeader()
		require.Equal(t, Pending, submit(t, cl, "later", 1).Condition.Status)
		require.Equal(t, []string{"1 rl-trainer-0", "2 rl-rollout-0", "3 rl-rollout-1", "4 later"}, turns(queueOf(t, cl)))
		require.Contains(t, whyWaiting(t, cl, "rl-trainer-0"),
			"3 replicas start together: 8 GPUs are needed, and 7 are free; reserved; it starts within")
		require.Zero(t, runs())

		StopWorld(t, cl, "first")
		for _, world := range worlds {
			c.AwaitStatus(world, Live)
		}
		require.Equal(t, 8, runs())
		require.Equal(t, []string{"1 later"}, turns(queueOf(t, cl)))
		c.RequireConverged()
	})
}
