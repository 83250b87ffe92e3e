package inprocess

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestActors_DelayedReportIsIgnored: a member has moved on to a second session, and then reports
// from its first session arrive. Neither a failure nor a recovery undoes the later report.
func TestActors_DelayedReportIsIgnored(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 1)
		me := JoinMute(t, c, &musterv1.JoinRequest{World: "w", Key: "me"})
		var seq uint64
		open := func() func(*musterv1.ProcReport) {
			s, end := bareSession(t, c, me, Sixteen("me"))
			t.Cleanup(end)
			_, err := receive(s, 100*time.Millisecond)
			require.NoError(t, err)
			return func(r *musterv1.ProcReport) {
				seq++
				require.NoError(t, s.Send(reportOf(&musterv1.SessionReport{Seq: seq, Reports: []*musterv1.ProcReport{r}})))
				for acked := uint64(0); acked < seq; {
					response, err := s.Recv()
					require.NoError(t, err)
					acked = response.GetAckedSeq()
				}
			}
		}
		actors := []*musterv1.FailedActor{{Actor: "loader", Cause: "disk gone"}}
		failure := &musterv1.ProcReport{Proc: me, FailedActors: actors}
		recovery := &musterv1.ProcReport{Proc: me, RecoveredActors: actors}
		first, second := open(), open()
		open() // a session that the member has abandoned before its welcome

		second(failure)
		require.Equal(t, Unhealthy, c.Status("w"))
		second(recovery)
		first(failure)
		require.Equal(t, Live, c.Status("w"))

		second(failure)
		first(recovery)
		first(&musterv1.ProcReport{Proc: me, ListsAllFailed: true})
		require.Equal(t, Unhealthy, c.Status("w"))
	})
}

// TestActors_OutlastAnExpiry: the new incarnation of a member has the failed actors of the last
// one, also if they are more than the cluster lists.
func TestActors_OutlastAnExpiry(t *testing.T) {
	for failures, want := range map[int]uint32{3: 2, 70: 65} {
		OneNode(t, nil, func(t *testing.T, c *Cluster) {
			CreateWorld(t, c.Client(), "w", 1)
			me := Join(t, c.ClientAt("far"), "w", 0)
			for pid := range failures {
				require.NoError(t, me.ReportFailure(fmt.Sprintf("a[%d]", pid), errors.New("nan")))
				time.Sleep(10 * time.Millisecond)
			}
			require.NoError(t, me.ReportRecovery(Soon(t), "a[0]"))
			before := c.Proc("w", 0)
			require.Equal(t, want, before.FailedActorCount)

			c.Network.Isolate("far")
			c.AwaitExpiry("w", 0)
			c.Heal()
			c.Eventually("the failed actors of the next incarnation", func() bool {
				p := c.Proc("w", 0)
				return p.Proc.Incarnation > before.Proc.Incarnation && p.FailedActorCount == want
			})
			require.Equal(t, fmt.Sprint(before.FailedActors), fmt.Sprint(c.Proc("w", 0).FailedActors))
			require.Equal(t, Unhealthy, c.Status("w"))
		})
	}
}

// TestActors_OfManyRanksOutlastTheirHostsLoss: together the states are more than a leader accepts
// at once.
func TestActors_OfManyRanksOutlastTheirHostsLoss(t *testing.T) {
	const ranks, actors = 20, 60
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		host := NewAgent("w")
		cfg := host.Config("a")
		cfg.Offer.Slots = ranks
		JoinWith(t, c.ClientAt("far"), cfg)
		CreateGang(t, c.Client(), "w", ranks, ranks, nil)
		c.AwaitStatus("w", Live)
		for rank := range uint32(ranks) {
			for pid := range actors {
				require.NoError(t, host.Run(rank).ReportFailure(fmt.Sprintf("a[%d]", pid), errors.New(strings.Repeat("x", 1000))))
			}
			require.NoError(t, host.Run(rank).ReportRecovery(Soon(t), "a[0]"))
		}
		before := c.Proc("w", ranks-1).Proc.Incarnation

		c.Network.Isolate("far")
		c.AwaitLoss("a")
		c.Heal()
		c.Eventually("the failed actors of the last rank", func() bool {
			p := c.Proc("w", ranks-1)
			return p.Proc.Incarnation > before && p.FailedActorCount == actors-1
		})
		require.EqualValues(t, actors-1, c.Proc("w", 0).FailedActorCount)
	})
}

// TestOrphanStop_ReachesPresentMembers: a member follows the setting, whether it was connected
// during the change or not.
func TestOrphanStop_ReachesPresentMembers(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		set := func(name string, value int64) {
			_, err := c.Client().Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: name, Value: value}}})
			require.NoError(t, err)
		}
		CreateWorld(t, c.Client(), "w", 1)
		me := Join(t, c.ClientAt("far"), "w", 0)
		set("orphan-stop", 1)
		c.Eventually("the timeout", func() bool { return me.OrphanTimeout() == 2*time.Minute })

		c.Network.Isolate("far")
		time.Sleep(5 * time.Second) // the member gives up its session
		set("orphan-timeout", int64(20*time.Second))
		c.Heal()
		c.Eventually("the shorter timeout", func() bool { return me.OrphanTimeout() == 20*time.Second })

		c.Network.Isolate("far")
		time.Sleep(21 * time.Second)
		require.ErrorAs(t, me.Err(), new(*client.Orphaned))
	})
}
