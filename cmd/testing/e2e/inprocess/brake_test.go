package inprocess

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/transport/client"
)

// brakeEvents returns the texts of the brake's events, which begin with its new state.
func brakeEvents(w *Watched) (out []string) {
	for _, e := range w.Events() {
		if e.Kind == musterv1.Event_KIND_BRAKE {
			out = append(out, e.Text)
		}
	}
	return out
}

// TestBrake_OneOfTwoHosts_NotHeld: the brake is for mass failures. Of two hosts each expires at the
// end of its lease, although one is half of all and then all that is left.
func TestBrake_OneOfTwoHosts_NotHeld(t *testing.T) {
	configure := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.BrakePercent = 40
	}
	Bubble(t, configure, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		events := Watch(t, cl, &musterv1.WatchRequest{})
		NewAgent().Join(t, c, "a")
		NewAgent().Join(t, c, "b")
		c.LiveGang(t, cl, "w", 4, 2, nil)
		time.Sleep(3 * time.Second) // the grace of the first term is over
		lease := time.Duration(fsm.DefaultSettings().Timeouts.LeaseNs)
		for _, key := range []string{"a", "b"} {
			is := func() *musterv1.HostView { return c.Host(key) }
			c.Network.Isolate(key)
			time.Sleep(time.Second) // what was under way has arrived
			silent := time.Duration(is().ReportAgeNs)
			time.Sleep(lease - silent - 250*time.Millisecond)
			require.Equal(t, Alive, is().Health, key)
			time.Sleep(500 * time.Millisecond)
			require.Equal(t, Expired, is().Health, key)
		}
		require.Empty(t, brakeEvents(events))
		require.Zero(t, total(t, c, "muster_expiries_held_total"))
	})
}

// TestBrake_ReleaseSurvivesFailover: an operator releases the brake, and the leader dies before any
// member has expired. The next leader does not suspend these expiries again.
func TestBrake_ReleaseSurvivesFailover(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		const silent, heard = 6, 2
		cl := c.Client()
		events := Watch(t, c.Client(), &musterv1.WatchRequest{})
		CreateWorld(t, cl, "w", silent+heard)
		far := c.ClientAt("far")
		for rank := range uint32(silent) {
			Join(t, far, "w", rank)
		}
		var near []*client.Member
		for rank := uint32(silent); rank < silent+heard; rank++ {
			near = append(near, Join(t, cl, "w", rank))
		}
		before := near[0].Incarnation()
		time.Sleep(5 * time.Second)
		c.Network.Isolate("far")
		c.Eventually("the brake", func() bool { return len(brakeEvents(events)) > 0 })
		time.Sleep(2500 * time.Millisecond) // all leases are over, and a grace too
		expired := func() (n int) {
			for _, p := range c.World("w").GetProcs() {
				if p.Health == Expired {
					n++
				}
			}
			return n
		}
		require.Zero(t, expired(), "they are held back")

		time.Sleep(clock.UntilNext(clock.Interval) + time.Millisecond) // between two checks of the leader
		leader := c.Leader()
		released, err := cl.Cluster().ReleaseAlarm(Soon(t), &musterv1.ReleaseAlarmRequest{})
		c.Kill(leader)
		require.NoError(t, err)
		require.Equal(t, musterv1.Brake_STATE_RELEASED, released.GetBrake().GetState())
		heir := c.Leader()
		require.NotEqual(t, leader.Name, heir.Name)
		require.Zero(t, expired(), "the heir has to do it")
		_, state, _ := heir.Node.Status()
		require.Equal(t, musterv1.Brake_STATE_RELEASED, state.GetBrake().GetState())
		began := time.Now()
		c.Eventually("the silent to expire", func() bool { return expired() == silent })
		require.Less(t, time.Since(began), time.Duration(fsm.DefaultSettings().GraceNs)+2*time.Second, "they were held back again")

		c.Eventually("the brake to be armed", func() bool { return len(brakeEvents(events)) >= 3 })
		time.Sleep(12 * time.Second) // another lease
		var went []string
		for _, text := range brakeEvents(events) {
			to, _, _ := strings.Cut(text, ":")
			went = append(went, to)
		}
		require.Equal(t, []string{"on", "released", "armed"}, went, "%v", brakeEvents(events))
		require.Equal(t, silent, expired())
		require.NoError(t, near[0].Err())
		require.Equal(t, before, near[0].Incarnation())
		c.RequireConverged()
	})
}

// TestBrake_HungLeaders: a member dies, then two leaders hang one after the other. Members need
// more than a second to return each time. The brake does not count them as silent, so the dead
// member expires in time.
func TestBrake_HungLeaders(t *testing.T) {
	const interval, lease, grace = 250 * time.Millisecond, 4 * time.Second, 2 * time.Second
	configure := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.Timeouts.ReportIntervalNs, cfg.Settings.Timeouts.LeaseNs, cfg.Settings.GraceNs = int64(interval), int64(lease), int64(grace)
	}
	for dead := time.Duration(0); dead < lease; dead += lease / 4 {
		t.Run(dead.String(), func(t *testing.T) {
			Bubble(t, configure, func(t *testing.T, c *Cluster) {
				const living = 8
				cl := c.Client()
				events := Watch(t, c.Client(), &musterv1.WatchRequest{})
				CreateWorld(t, cl, "w", living+1)
				for rank := range uint32(living) {
					Join(t, c.ClientAt("living"), "w", rank)
				}
				Join(t, c.ClientAt("dying"), "w", living)
				time.Sleep(5 * time.Second)
				c.Network.Kill("dying") // an isolated member could report during Heal
				time.Sleep(interval)
				silentSince := c.View().ClockNs - c.Proc("w", living).ReportAgeNs
				time.Sleep(dead)

				for range 2 {
					c.Isolate(c.Leader())
					c.Network.Isolate("living")
					c.Leader()
					time.Sleep(1200 * time.Millisecond)
					c.Heal()
					time.Sleep(400 * time.Millisecond)
				}
				c.Eventually("the expiry", func() bool { return c.Health("w", living) == Expired })
				require.Less(t, time.Duration(c.Condition("w").SinceNs-silentSince), lease+grace+250*time.Millisecond)
				require.Empty(t, brakeEvents(events))
				for rank := range uint32(living) {
					require.Equal(t, Alive, c.Health("w", rank))
				}
			})
		})
	}
}
