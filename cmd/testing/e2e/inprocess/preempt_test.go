package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// startVictim runs the world "victim" on half of a new host, until it has saved and may be
// preempted.
func startVictim(t *testing.T, c *Cluster) *GPUHost {
	h := JoinGPUHost(t, c, "a")
	submit(t, c.viewClient(), "victim", 2, preemptible)
	c.AwaitStatus("victim", Live)
	h.Save("victim")
	time.Sleep(minRun + time.Second)
	return h
}

// preempt lets the world "urgent" claim the whole host.
func preempt(t *testing.T, c *Cluster) {
	r := submit(t, c.viewClient(), "urgent", 4, priority(1))
	require.Equal(t, Pending, r.Condition.Status)
	require.Contains(t, r.Note, "1 preempted job must end first")
}

// requireRoomIsKept checks that no world gets the free half of the host, that the victim runs until
// it has saved, and that the claim is then met once.
func requireRoomIsKept(t *testing.T, c *Cluster, h *GPUHost) {
	cl := c.viewClient()
	require.Equal(t, Pending, submit(t, cl, "intruder", 1, priority(2), limited(time.Second)).Condition.Status)
	time.Sleep(3 * time.Second)
	require.Equal(t, []string{"1 intruder", "2 urgent"}, turns(queueOf(t, cl)))
	require.Equal(t, Live, c.Status("victim"))
	require.True(t, h.Preempted("victim"))

	runs, saved := len(h.Runs("victim")), time.Now()
	h.Save("victim")
	c.AwaitStatus("urgent", Live)
	require.Less(t, time.Since(saved), 5*time.Second, "far below preempt-wait")
	c.AwaitStatus("victim", Pending)
	victim := c.World("victim")
	require.Equal(t, musterv1.Cause_FAULT_PREEMPTION, victim.EarlierCauses[0].Fault)
	require.EqualValues(t, 2, victim.Attempt)
	require.Zero(t, victim.Restarts)
	require.Len(t, h.Runs("urgent"), 4)
	require.Empty(t, h.Runs("intruder"))

	StopWorld(t, cl, "urgent")
	c.AwaitStatus("victim", Live)
	require.Len(t, h.Runs("victim"), runs+2)
}

// TestPreempt_RoomOutlastsTheLeader: the leader is lost between a preemption and its placement.
func TestPreempt_RoomOutlastsTheLeader(t *testing.T) {
	for how, fail := range failures {
		t.Run(how, func(t *testing.T) {
			Bubble(t, quickPreemption, func(t *testing.T, c *Cluster) {
				h := startVictim(t, c)
				preempt(t, c)
				mend := fail(c, c.Leader())
				requireRoomIsKept(t, c, h)
				require.Zero(t, c.Leader().Node.System().Stats().Preempted, "it has chosen no victim of its own")
				mend()
				c.RequireConverged()
			})
		})
	}
}

// TestPreempt_Restore: a file from between a preemption and its placement has the claim and the
// notice. A file from before withdraws both.
func TestPreempt_Restore(t *testing.T) {
	Bubble(t, quickPreemption, func(t *testing.T, c *Cluster) {
		cl, h := c.Client(), startVictim(t, c)
		before := saved(t, c)
		preempt(t, c)
		c.Eventually("the notice", func() bool { return h.Preempted("victim") })

		require.NoError(t, restore(Soon(t), cl, before))
		require.Empty(t, queueOf(t, cl).Worlds)
		c.Eventually("its withdrawal", func() bool { return !h.Preempted("victim") })

		preempt(t, c)
		require.NoError(t, restore(Soon(t), cl, saved(t, c)))
		requireRoomIsKept(t, c, h)
		c.RequireConverged()
	})
}

// TestPreempt_NoticesReachAHostThatWasAway: a notice and its withdrawal are sent while the host has
// no session. It gets each from the leader that it finds next, with the same deadline.
func TestPreempt_NoticesReachAHostThatWasAway(t *testing.T) {
	for name, meanwhile := range map[string]func(*Cluster){"same leader": func(*Cluster) {}, "new leader": (*Cluster).ReplaceLeader} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, quickPreemption, func(t *testing.T, c *Cluster) {
				h := startVictim(t, c)
				away := func(change func(), isPreempted bool) {
					c.Network.Isolate("a")
					change()
					meanwhile(c)
					time.Sleep(2 * time.Second)
					require.NotEqual(t, isPreempted, h.Preempted("victim"))
					c.Heal()
					c.Eventually("the notice", func() bool { return h.Preempted("victim") == isPreempted })
				}
				deadline := time.Now().Add(5 * time.Minute)
				away(func() { preempt(t, c) }, true)
				notices := h.Notices("victim")
				require.WithinDuration(t, deadline, notices[len(notices)-1].Deadline, 2*time.Second)
				away(func() { StopWorld(t, c.viewClient(), "urgent") }, false)

				h.Save("victim")
				time.Sleep(3 * time.Second)
				require.Equal(t, Live, c.Status("victim"))
				require.Len(t, h.Runs("victim"), 2)
			})
		})
	}
}
