package inprocess

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestMember_Complete: a world of programs that end by themselves is Completed after the last of
// them. A leader change on the way does not matter, and a completed rank does not expire.
func TestMember_Complete(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 3)
		var members []*client.Member
		for rank := range uint32(3) {
			members = append(members, Join(t, cl, "w", rank))
		}
		require.NoError(t, members[0].Complete(Soon(t)))
		c.Kill(c.Leader())
		time.Sleep(20 * time.Second)
		require.Equal(t, Live, c.Status("w"), "a completed rank does not expire")
		require.NoError(t, members[1].Complete(Soon(t)))
		require.NoError(t, members[2].Complete(Soon(t)))
		c.AwaitStatus("w", Completed)
		for _, m := range members {
			<-m.Done()
			require.NoError(t, m.Err())
		}
	})
}

// TestMember_Fail: a failed member stops the others of its world if the world's policy says so, and
// the world keeps the reason. If it manages the system, the system stops.
func TestMember_Fail(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 1, OnFailure: musterv1.FailurePolicy_FAILURE_POLICY_STOP,
		}})
		require.NoError(t, err)
		fails, other := Join(t, cl, "w", 0), Join(t, cl, "w", 1)
		require.NoError(t, fails.Fail(Soon(t), errors.New("loss is not a number")))
		<-other.Done()
		var stopped *client.Stopped
		require.ErrorAs(t, other.Err(), &stopped)
		require.Contains(t, stopped.Reason, "loss is not a number")
		c.AwaitStatus("w", Failed)
		require.Contains(t, c.Condition("w").Reason, "rank 0 on machine failed: loss is not a number")

		boss, err := cl.Join(Soon(t), client.MemberConfig{World: "boss", Key: "k", Machine: "m", Mode: musterv1.Mode_MODE_MANAGING_SYSTEM})
		require.NoError(t, err)
		require.NoError(t, boss.Fail(Soon(t), errors.New("the plan is impossible")))
		c.Eventually("the stop", func() bool { return c.View().Phase == musterv1.Phase_PHASE_STOPPED })
	})
}
