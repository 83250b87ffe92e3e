package inprocess

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// TestFailover_ChangesNothing: followers and leaders are killed in turn, then all nodes at once. No
// healthy member expires, joins again or receives an order. Worlds keep their status, and each node
// that runs answers.
func TestFailover_ChangesNothing(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "ended", 1)
		StopWorld(t, cl, "ended")
		CreateWorld(t, cl, "w", 4)
		var members []*client.Member
		var incarnations []uint64
		for rank := range uint32(4) {
			m := Join(t, cl, "w", rank)
			members, incarnations = append(members, m), append(incarnations, m.Incarnation())
		}
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "gang", 2, 2, nil)
		c.RequireConverged() // a watch of a slower node would begin earlier
		events := Watch(t, cl, &musterv1.WatchRequest{})
		before := c.View()
		for round := range 7 {
			victims := []*Member{c.Leader()}
			switch {
			case round == 6:
				victims = c.Members
			case round%3 == 2:
				victims = slices.DeleteFunc(c.Running(), func(m *Member) bool { return m == c.Leader() })[:1]
			}
			for _, m := range victims {
				c.Kill(m)
			}
			time.Sleep(7 * time.Second)
			for _, m := range c.Running() {
				v, err := musterv1grpc.NewSystemServiceClient(c.Conn(m)).View(Soon(t), &musterv1.ViewRequest{})
				require.NoError(t, err)
				require.Len(t, v.Worlds, 2)
			}
			for _, m := range victims {
				c.Start(m)
			}
			c.Leader()
			time.Sleep(5 * time.Second)
		}
		time.Sleep(15 * time.Second)
		for i, m := range members {
			require.Equal(t, incarnations[i], m.Incarnation(), "rank %d joined again", i)
			require.NoError(t, m.Err())
		}
		after := c.View()
		require.Equal(t, before.ExecutionId, after.ExecutionId)
		for i, w := range after.Worlds {
			require.Equal(t, before.Worlds[i].Generation, w.Generation)
			require.Equal(t, before.Worlds[i].Condition.String(), w.Condition.String())
		}
		c.Eventually("the event of the last leader", func() bool {
			all := events.Events()
			return len(all) > 0 && all[len(all)-1].Machine == c.Leader().Name
		})
		term := uint64(0)
		for _, e := range events.Events() {
			require.Equal(t, musterv1.Event_KIND_LEADER, e.Kind)
			require.Greater(t, e.RaftTerm, term)
			term = e.RaftTerm
		}
		requireRunsOn(t, a)
		c.RequireConverged()
	})
}

// TestClock_LeaderlessGapIsNotJumped: cluster time stands still without a leader, so six leases
// without one expire no member.
func TestClock_LeaderlessGapIsNotJumped(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		m := Join(t, cl, "w", 0)
		incarnation := m.Incarnation()
		time.Sleep(5 * time.Second)
		before := c.View().ClockNs
		c.Kill(c.Members...)
		time.Sleep(time.Minute)
		c.Start(c.Members...)
		c.Leader()
		after := c.View().ClockNs
		require.Less(t, time.Duration(after-before), 3*time.Second, "the gap was charged")
		time.Sleep(20 * time.Second)
		require.Equal(t, incarnation, m.Incarnation())
		require.Equal(t, Live, c.Status("w"))
	})
}

// TestClock_QuietClusterHandsOverRemainingTime: the next leader of an idle cluster knows how long a
// member has been silent. The member expires after its lease and one grace, not a lease after the
// election.
func TestClock_QuietClusterHandsOverRemainingTime(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		owner := c.Client()
		Join(t, owner, "w", 0)
		joined := c.View().ClockNs
		require.NoError(t, owner.Close()) // dies
		time.Sleep(8 * time.Second)
		c.Kill(c.Leader())
		c.Leader()
		silent := time.Duration(c.View().ClockNs - joined)
		require.InDelta(t, 8*time.Second, silent, float64(500*time.Millisecond), "the heir knows how long it has been")
		c.AwaitStatus("w", Unhealthy)
		settings := fsm.DefaultSettings()
		since := time.Duration(c.Condition("w").SinceNs - joined)
		limit := time.Duration(settings.Timeouts.LeaseNs + settings.GraceNs)
		require.Greater(t, since, time.Duration(settings.Timeouts.LeaseNs))
		require.Less(t, since, limit+500*time.Millisecond)
	})
}

// TestGrace_HundredElections_StillExpires: however many elections there are, a silent member gets
// one grace.
func TestGrace_HundredElections_StillExpires(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		owner := c.Client()
		Join(t, owner, "w", 0)
		require.NoError(t, owner.Close()) // dies
		joined := c.View().ClockNs
		elections := 0
		for elections < 100 {
			leader := c.Leader()
			_, term, _ := leader.Node.System().Leading()
			require.NoError(t, leader.Node.TransferLeadership(Within(t, 10*time.Second), ""))
			c.Eventually("the next leader", func() bool {
				_, next, ok := c.Leader().Node.System().Leading()
				return ok && next > term
			})
			elections++
			time.Sleep(100 * time.Millisecond)
		}
		c.AwaitStatus("w", Unhealthy)
		settings := fsm.DefaultSettings()
		since := time.Duration(c.Condition("w").SinceNs - joined)
		require.LessOrEqual(t, since, time.Duration(settings.Timeouts.LeaseNs+settings.GraceNs)+time.Second)
	})
}

// TestFlagsDiffer_DigestsEqual: nodes have different flags. Once the state has settings, the flags
// decide nothing: replicas stay equal under any leader, and nodes report that their flags are not
// in force.
func TestFlagsDiffer_DigestsEqual(t *testing.T) {
	configure := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.GraceNs += int64(cfg.Name[1]-'0') * int64(100*time.Millisecond)
		cfg.Settings.Timeouts.LeaseNs = int64(10*time.Second) - int64(cfg.Name[1]-'0')*int64(100*time.Millisecond)
	}
	Bubble(t, configure, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		Join(t, cl, "w", 0)
		for range 6 {
			leader := c.Leader()
			require.NoError(t, leader.Node.TransferLeadership(Within(t, 10*time.Second), ""))
			time.Sleep(3 * time.Second)
		}
		c.RequireConverged()
		differ := 0
		for _, m := range c.Members {
			s, _, alarms := m.Node.Status()
			if len(s.FlagsDiffer) == 2 {
				differ++
				require.Len(t, alarms, 1)
			}
		}
		require.Equal(t, 2, differ, "two nodes were started with other flags than the first leader")
	})
}
