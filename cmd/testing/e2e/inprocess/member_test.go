package inprocess

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestMember_CutOffComesBack: a member that is cut off for longer than its lease expires, and joins
// again by itself when it is back. Its program runs all the time.
func TestMember_CutOffComesBack(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		far := c.ClientAt("far")
		rejoined := make(chan *musterv1.ProcRef, 1)
		m, err := far.Join(Soon(t), client.MemberConfig{
			World: "w", Key: "far", Machine: "far", OnRejoin: func(p *musterv1.ProcRef) { rejoined <- p },
		})
		require.NoError(t, err)
		before := m.Incarnation()
		time.Sleep(5 * time.Second)
		c.Network.Isolate("far")
		c.AwaitStatus("w", Unhealthy)
		require.Contains(t, c.Condition("w").Reason, "rank 0 expired on far")
		require.Negative(t, time.Until(m.Lease()), "it knows that its lease is over")
		c.Network.Heal()
		p := <-rejoined
		require.Greater(t, p.Incarnation, before)
		require.NoError(t, m.Err())
		c.AwaitStatus("w", Live)
	})
}

// TestMember_CutOffIsReplaced: another process takes the rank of an expired member. It starts with
// a clean record and its own address, and the world's history keeps what became of the earlier one.
// That one ends when it is back, and does not take its rank again.
func TestMember_CutOffIsReplaced(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		old := JoinWith(t, c.ClientAt("far"), client.MemberConfig{World: "w", Key: "far", Machine: "far", Address: "tcp:old:1",
			Labels: map[string]string{"color": "red", "size": "big"}})
		require.NoError(t, old.ReportFailure("loader", errors.New("disk gone")))
		c.AwaitStatus("w", Unhealthy)
		c.Network.Isolate("far")
		c.AwaitExpiry("w", 0)
		require.Equal(t, "tcp:old:1", c.Proc("w", 0).Address)
		fresh := JoinWith(t, cl, client.MemberConfig{World: "w", Address: "tcp:new:1", Labels: map[string]string{"color": "blue"}})
		p := c.Proc("w", 0)
		require.Equal(t, Alive, p.Health)
		require.Empty(t, p.FailedActors)
		require.Equal(t, "tcp:new:1", p.Address)
		require.Len(t, p.Labels, 1)
		require.Equal(t, "blue", p.Labels[0].Value)

		c.Network.Heal()
		<-old.Done()
		var ended *client.Ended
		require.ErrorAs(t, old.Err(), &ended)
		require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, ended.Kind)
		time.Sleep(12 * time.Second)
		require.NoError(t, fresh.Err())
		require.Equal(t, Live, c.Status("w"))
		h, err := cl.Cluster().History(Soon(t), &musterv1.HistoryRequest{World: "w"})
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(h.Generations[0].Events, func(e *musterv1.Event) bool {
			return e.Kind == musterv1.Event_KIND_PROC_SUPERSEDED && strings.Contains(e.Text, "on far, was Expired")
		}), "%v", h)
	})
}

// TestMember_StopIsOrderedOnce: each member of a stopping world receives one order, and the world
// ends with the last answer, although the leader dies on the way.
func TestMember_StopIsOrderedOnce(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 3)
		told := make(chan uint32, 16)
		var members []*client.Member
		for rank := range uint32(3) {
			m, err := cl.Join(Soon(t), client.MemberConfig{World: "w", Rank: rank, Key: "k", Machine: "m", Handler: StopTold{rank, told}})
			require.NoError(t, err)
			members = append(members, m)
		}
		r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Worlds: []string{"w"}, Reason: "enough"})
		require.NoError(t, err)
		require.Equal(t, musterv1.WorldStop_RESULT_STOPPING, r.Worlds[0].Result)
		c.Kill(c.Leader())
		c.AwaitStatus("w", Stopped)
		for _, m := range members {
			<-m.Done()
		}
		require.Len(t, told, 3, "each rank was told once")
		require.Equal(t, "enough", c.Condition("w").Reason)
	})
}

// TestMember_LeaveIsNotAFailure: a member that leaves is missing, not unhealthy.
func TestMember_LeaveIsNotAFailure(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 2)
		a, _ := Join(t, cl, "w", 0), Join(t, cl, "w", 1)
		c.AwaitStatus("w", Live)
		require.NoError(t, a.Leave(Soon(t)))
		require.NoError(t, a.Err())
		require.Equal(t, "rank 0 left", c.Condition("w").Reason)
		require.Len(t, c.View().Worlds[0].Procs, 1)
	})
}

// TestMember_Orphans: a member that reaches no leader keeps running. If the settings say so, it
// runs only until the orphan timeout, and its program is asked to end first.
func TestMember_Orphans(t *testing.T) {
	for _, stops := range []bool{false, true} {
		t.Run(fmt.Sprint("orphan-stop ", stops), func(t *testing.T) {
			settings := fsm.DefaultSettings()
			settings.OrphanStop, settings.OrphanNs = stops, int64(time.Minute)
			Bubble(t, func(cfg *node.Config) { cfg.Settings = settings }, func(t *testing.T, c *Cluster) {
				cl := c.Client()
				CreateWorld(t, cl, "w", 2)
				plain := Join(t, cl, "w", 0)
				told := make(chan uint32, 1)
				handled, err := cl.Join(Soon(t), client.MemberConfig{World: "w", Rank: 1, Key: "k", Machine: "m", Handler: StopTold{1, told}})
				require.NoError(t, err)
				time.Sleep(5 * time.Second)
				c.Kill(c.Members...)
				time.Sleep(55 * time.Second)
				require.NoError(t, errors.Join(plain.Err(), handled.Err()))
				time.Sleep(time.Minute)
				if !stops {
					require.NoError(t, errors.Join(plain.Err(), handled.Err()))
					require.Empty(t, told)
					return
				}
				var orphaned *client.Orphaned
				for _, m := range []*client.Member{plain, handled} {
					<-m.Done()
					require.ErrorAs(t, m.Err(), &orphaned)
					require.InDelta(t, time.Minute.Seconds(), orphaned.Silent.Seconds(), 1)
				}
				require.Equal(t, uint32(1), <-told)
			})
		})
	}
}

// slow takes all the time that it is given to stop.
type slow struct{ told chan time.Duration }

func (s slow) Stop(ctx context.Context, order *musterv1.StopOrder) client.StopOutcome {
	s.told <- time.Duration(order.GetProcTimeoutNs())
	<-ctx.Done()
	return client.StopOutcome{}
}

// TestStop_ShorterIsOrderedAgain: a stop without a timeout uses the world's own. A later, shorter
// one reaches members that are stopping already.
func TestStop_ShorterIsOrderedAgain(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		_, err := cl.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 8, Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(5 * time.Minute)},
		}})
		require.NoError(t, err)
		told := make(chan time.Duration, 2)
		m, err := cl.Join(Soon(t), client.MemberConfig{World: "w", Key: "k", Machine: "m", Handler: slow{told}})
		require.NoError(t, err)
		began := time.Now()
		stop := func(timeout time.Duration) {
			_, err := cl.Cluster().Stop(t.Context(), &musterv1.StopRequest{Worlds: []string{"w"}, ProcTimeoutNs: int64(timeout)})
			require.NoError(t, err)
		}
		stop(0)
		require.Equal(t, 5*time.Minute, <-told)
		time.Sleep(10 * time.Second)
		stop(2 * time.Second)
		<-m.Done()
		require.InDelta(t, 12, time.Since(began).Seconds(), 1)
		require.Empty(t, told, "the program is asked once")
	})
}
