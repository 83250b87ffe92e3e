package inprocess

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func supervision(t *testing.T, cl *client.Client, world string) *musterv1.WorldSupervisionResponse {
	t.Helper()
	r, err := cl.Cluster().WorldSupervision(Soon(t), &musterv1.WorldSupervisionRequest{World: world})
	require.NoError(t, err)
	return r
}

// TestExpiry_SilentMember: a member that never reports expires when its lease is over and not
// before. A watcher receives one event, and supervision lists exactly this member, with all that is
// known of it. The status of the world agrees at every moment.
func TestExpiry_SilentMember(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 2)
		healthy := Join(t, cl, "w", 0)
		events := Watch(t, cl, &musterv1.WatchRequest{Worlds: []string{"w"}})
		label := &musterv1.Label{Key: "role", Value: "controller"}
		silent := JoinMute(t, c, &musterv1.JoinRequest{World: "w", Rank: 1, Address: "tcp:10.0.0.2:7", Labels: []*musterv1.Label{label}})
		JoinMute(t, c, &musterv1.JoinRequest{World: "uncreated"})
		joined := time.Now()
		expired := func() bool { return len(events.Of(musterv1.Event_KIND_PROC_EXPIRED)) > 0 }
		c.Eventually("the expiry", func() bool {
			s := supervision(t, cl, "w")
			require.Equal(t, s.Condition.Status == Live, len(s.Procs) == 0, "%v", s)
			return expired()
		})
		require.Greater(t, time.Since(joined), 9900*time.Millisecond)
		require.Less(t, time.Since(joined), 10500*time.Millisecond)

		e := events.Of(musterv1.Event_KIND_PROC_EXPIRED)[0]
		require.Equal(t, Worker, e.Role)
		require.Equal(t, []byte{1, 1}, e.Ranks, "rank 1")
		require.Contains(t, e.Text, "rank 1 expired on mute: silent for longer than its lease of 10s")
		s := supervision(t, cl, "w")
		require.Len(t, s.Procs, 1)
		p := s.Procs[0]
		require.Equal(t, silent.String(), p.Proc.String())
		require.Equal(t, Expired, p.Health)
		require.Equal(t, "silent for longer than its lease of 10s", p.Cause)
		require.Equal(t, "tcp:10.0.0.2:7", p.Address)
		require.Equal(t, "mute", p.Machine)
		require.Equal(t, "controller", p.Labels[0].Value)
		require.Zero(t, p.FailedActorCount)
		require.Equal(t, Unhealthy, c.Status("w"))
		require.Equal(t, Alive, c.Health("w", 0))
		require.NoError(t, healthy.Err())
		require.Equal(t, AwaitingCreation, c.Status("uncreated"))
	})
}

// TestExpiry_IdleHost: a host that runs nothing has a lease too. Its loss concerns no world.
func TestExpiry_IdleHost(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		Join(t, cl, "w", 0)
		events := Watch(t, cl, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_PROC_EXPIRED}})
		NewAgent().Join(t, c, "idle")
		c.Network.Isolate("idle")
		c.AwaitLoss("idle")
		require.Equal(t, "silent for longer than its lease of 10s", c.Host("idle").Cause)
		require.Equal(t, Alive, c.Health("w", 0))
		require.Equal(t, Live, c.Status("w"))
		require.Empty(t, supervision(t, cl, "w").Procs)
		c.Eventually("the event", func() bool { return len(events.Events()) == 1 })
		require.Equal(t, "host idle expired: silent for longer than its lease of 10s", events.Events()[0].Text)
	})
}

// TestReport_OncePerInterval: a member reports once in each report interval. Its lease grows with
// acknowledged reports only.
func TestReport_OncePerInterval(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		m := Join(t, c.ClientAt("far"), "w", 0)
		require.EqualValues(t, 2*time.Second, m.Timeouts().ReportIntervalNs)
		reports, last := 0, int64(0)
		for range 100 { // 20 s
			time.Sleep(200 * time.Millisecond)
			age := c.Proc("w", 0).ReportAgeNs
			if age < last {
				reports++
			}
			last = age
		}
		require.InDelta(t, 10, reports, 1)

		c.Network.Isolate("far")
		time.Sleep(time.Second) // what was in flight has arrived
		before := m.Lease()
		time.Sleep(20 * time.Second)
		require.Equal(t, before, m.Lease())
	})
}

// TestFailedActor_MakesItsWorldUnhealthy: a failed actor makes its world unhealthy, while its
// member stays alive. The first failure remains the cause until every rank has a healthy
// incarnation.
func TestFailedActor_MakesItsWorldUnhealthy(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, far := c.Client(), c.ClientAt("far")
		created := CreateWorld(t, cl, "w", 2).Condition
		require.Equal(t, "starting", created.Reason)
		require.False(t, created.WasLive)
		events := Watch(t, cl, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_ACTOR_FAILED}})
		first, second := Join(t, cl, "w", 0), Join(t, far, "w", 1)
		require.Equal(t, Live, c.Status("w"))

		c.Network.Isolate("far")
		began := time.Now()
		require.NoError(t, second.ReportFailure("trainer[3]", errors.New("loss is NaN\nat step 17")))
		require.Zero(t, time.Since(began), "the call waits for no server")
		time.Sleep(3 * time.Second)
		c.Heal()
		c.AwaitStatus("w", Unhealthy)
		p := c.Proc("w", 1)
		require.Equal(t, Alive, p.Health)
		require.Len(t, p.FailedActors, 1)
		require.Equal(t, "trainer", p.FailedActors[0].Actor)
		require.EqualValues(t, 3, p.FailedActors[0].Pid)
		require.Equal(t, "loss is NaN\nat step 17", p.FailedActors[0].Cause)
		c.Eventually("the event", func() bool { return len(events.Events()) == 1 })
		require.Equal(t, []byte{1, 1}, events.Events()[0].Ranks, "rank 1")
		require.Contains(t, events.Events()[0].Text, "actor trainer[3] failed: loss is NaN")

		require.NoError(t, first.ReportFailure("trainer", errors.New("lost its peer")))
		c.Eventually("the second failure", func() bool { return c.Proc("w", 0).FailedActorCount == 1 })
		w := c.World("w")
		require.EqualValues(t, 1, w.FirstCause.Rank)
		require.Contains(t, w.FirstCause.Text, "loss is NaN")
		require.Contains(t, w.Condition.Reason, "loss is NaN")
		require.True(t, w.Condition.WasLive)

		Join(t, cl, "w", 0) // a new incarnation has no failed actors
		require.Equal(t, w.Condition.SinceNs, c.Condition("w").SinceNs, "rank 1 has not recovered")
		require.Equal(t, Unhealthy, c.Status("w"))
		Join(t, far, "w", 1)
		require.Equal(t, Live, c.Status("w"))
	})
}

// TestManager_StopsTheSystemByItsDeath: a member that manages the system may live for many leases,
// have failed actors and leave, and nothing happens. If one expires, the system stops, once, and
// every member is told.
func TestManager_StopsTheSystemByItsDeath(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		worker := Join(t, cl, "work", 0)
		detached := JoinWith(t, cl, client.MemberConfig{World: "tool", Mode: musterv1.Mode_MODE_DETACHED})
		events := Watch(t, cl, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_PHASE, musterv1.Event_KIND_STOP_BEGUN}})
		manager := client.MemberConfig{World: "manager", Mode: musterv1.Mode_MODE_MANAGING_SYSTEM}
		first := JoinWith(t, cl, manager)
		incarnation := first.Incarnation()
		require.NoError(t, first.ReportFailure("controller", errors.New("lost")))
		time.Sleep(30 * time.Second)
		require.NoError(t, first.Err())
		require.Equal(t, incarnation, first.Incarnation())
		require.NoError(t, first.Leave(Soon(t)))
		time.Sleep(12 * time.Second)
		require.Equal(t, musterv1.Phase_PHASE_RUNNING, c.View().Phase)
		require.Empty(t, events.Events())

		JoinWith(t, c.ClientAt("dying"), manager)
		c.Network.Isolate("dying")
		for _, m := range []*client.Member{worker, detached} {
			<-m.Done()
			var stopped *client.Stopped
			require.ErrorAs(t, m.Err(), &stopped)
			require.Contains(t, stopped.Reason, "manager[0], which manages the system, has expired")
		}
		c.Eventually("the end", func() bool { return c.View().Phase == musterv1.Phase_PHASE_STOPPED })
		time.Sleep(20 * time.Second)
		require.Len(t, events.Of(musterv1.Event_KIND_STOP_BEGUN), 1)
		require.Len(t, events.Of(musterv1.Event_KIND_PHASE), 2, "stopping and stopped")
	})
}
