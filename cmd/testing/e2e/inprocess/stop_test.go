package inprocess

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func stopResultOf(p *musterv1.ProcRef, operation uint64) *musterv1.SessionRequest {
	return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_StopResult{
		StopResult: &musterv1.StopResult{Proc: p, Operation: operation, ActorsStopped: 9},
	}}
}

// takes is a handler that needs d to stop, whatever time it is given.
func takes(d time.Duration) client.Handler {
	return client.StopFunc(func(context.Context, *musterv1.StopOrder) client.StopOutcome {
		time.Sleep(d)
		return client.StopOutcome{ActorsStopped: 1}
	})
}

// TestStop_OutcomeOfEachMember: a stop reports what became of each member and its actors. Its
// deadline is the time that members are given plus a margin. Worlds that were not named go on.
func TestStop_OutcomeOfEachMember(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 5)
		CreateWorld(t, cl, "empty", 1)
		CreateWorld(t, cl, "over", 1)
		StopWorld(t, cl, "over")
		other := Join(t, cl, "other", 0)
		join := func(cl *client.Client, rank uint32, h client.Handler) *client.Member {
			return JoinWith(t, cl, client.MemberConfig{World: "w", Rank: rank, Handler: h})
		}
		join(cl, 0, client.StopFunc(func(context.Context, *musterv1.StopOrder) client.StopOutcome {
			return client.StopOutcome{ActorsStopped: 5, ActorsAborted: 1}
		}))
		join(cl, 1, client.StopFunc(func(ctx context.Context, _ *musterv1.StopOrder) client.StopOutcome {
			<-ctx.Done() // its actors are busy for longer than it is given
			return client.StopOutcome{ActorsStopped: 2, ActorsAborted: 4}
		}))
		join(cl, 2, takes(time.Minute))
		leaves := join(cl, 3, takes(time.Minute))
		far := join(c.ClientAt("far"), 4, nil)
		c.Network.Isolate("far")

		began := time.Now()
		r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{
			Worlds: []string{"w", "empty", "over", "nowhere"}, ProcTimeoutNs: int64(10 * time.Second),
		})
		require.NoError(t, err)
		var results []musterv1.WorldStop_Result
		for _, w := range r.Worlds {
			results = append(results, w.Result)
		}
		require.Equal(t, []musterv1.WorldStop_Result{
			musterv1.WorldStop_RESULT_STOPPING, musterv1.WorldStop_RESULT_ENDED,
			musterv1.WorldStop_RESULT_ALREADY_ENDED, musterv1.WorldStop_RESULT_UNKNOWN,
		}, results)
		require.NoError(t, leaves.Leave(Soon(t)))
		op, err := cl.Cluster().WaitStop(Soon(t), r.Operation)
		require.NoError(t, err)
		require.InDelta(t, 15, time.Since(began).Seconds(), 1)
		type outcome struct {
			text             string
			stopped, aborted uint32
		}
		var outcomes []outcome
		for _, target := range op.Targets {
			outcomes = append(outcomes, outcome{target.Outcome, target.ActorsStopped, target.ActorsAborted})
		}
		require.Equal(t, []outcome{
			{"stopped", 5, 1}, {"stopped", 2, 4}, {"did not answer in time", 0, 0}, {"left", 0, 0}, {"expired", 0, 0},
		}, outcomes)
		require.Equal(t, Stopped, c.Status("w"))
		require.NoError(t, other.Err())
		require.Equal(t, musterv1.Phase_PHASE_RUNNING, c.View().Phase)
		c.Heal()
		<-far.Done()
	})
}

// TestStop_EndsWithTheLastRank: a world ends when the last of its ranks has, not at its deadline.
// Its hosts are told then, and are free again.
func TestStop_EndsWithTheLastRank(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		early, late := NewAgent(), NewAgent()
		late.Linger = true
		early.Join(t, c, "early")
		late.Join(t, c, "late")
		c.LiveGang(t, cl, "w", 4, 2, nil)
		operation := StopWorld(t, cl, "w")
		time.Sleep(10 * time.Second)
		late.Run(2).Exited(&musterv1.Exit{Code: 3})
		time.Sleep(time.Second)
		require.Equal(t, Stopping, c.Status("w"))
		require.Empty(t, early.Ended())
		late.Run(3).Exited(&musterv1.Exit{})
		answered := time.Now()
		op, err := cl.Cluster().WaitStop(Soon(t), operation)
		require.NoError(t, err)
		require.Less(t, time.Since(answered), time.Second)
		require.Len(t, op.Targets, 4)
		for _, target := range op.Targets {
			require.Contains(t, target.Outcome, "stopped")
		}
		require.Equal(t, Stopped, c.Status("w"))
		for name, a := range map[string]*Agent{"early": early, "late": late} {
			spawned, stopped := a.Counts()
			require.Equal(t, spawned, stopped)
			c.Eventually("the host to know", func() bool { return slices.Equal(a.Ended(), []string{"w 1 Stopped"}) })
			require.Zero(t, c.Host(name).UsedSlots)
		}
	})
}

// TestStop_Everything: every member is told, also detached ones and one that manages the system.
// Hosts stay in the pool. The system stops with the last answer. A start makes it run again.
func TestStop_Everything(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		var mu sync.Mutex
		var steps []string
		a := NewAgent()
		a.At = func(step string) { mu.Lock(); steps = append(steps, step); mu.Unlock() }
		a.Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, nil)
		told := make(chan uint32, 8)
		members := []*client.Member{Join(t, cl, "plain", 0)}
		for rank, mode := range []musterv1.Mode{musterv1.Mode_MODE_DETACHED, musterv1.Mode_MODE_MANAGING_SYSTEM} {
			members = append(members, JoinWith(t, cl, client.MemberConfig{World: mode.String(), Mode: mode, Handler: StopTold{uint32(rank), told}}))
		}
		stop := func() uint64 {
			r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Everything: true, ProcTimeoutNs: int64(50 * time.Second)})
			require.NoError(t, err)
			return r.Operation
		}
		began := time.Now()
		stop()
		c.Eventually("the end of the system", func() bool { return c.View().Phase == musterv1.Phase_PHASE_STOPPED })
		require.Less(t, time.Since(began), 10*time.Second)
		for _, m := range members {
			<-m.Done()
		}
		require.ErrorAs(t, members[0].Err(), new(*client.Stopped))
		require.ErrorAs(t, members[1].Err(), new(*client.Stopped), "a detached member has no world that could end")
		var ended *client.Ended
		require.ErrorAs(t, members[2].Err(), &ended)
		require.Equal(t, Stopped, ended.Status)
		require.Len(t, told, 2)
		mu.Lock()
		ends := slices.DeleteFunc(steps, func(s string) bool { return s != "stop rank" && s != "exited" && s != "world ended" })
		mu.Unlock()
		require.Equal(t, []string{"stop rank", "exited", "stop rank", "exited", "world ended"}, ends)

		execution := c.View().ExecutionId
		_, err := cl.Cluster().Start(Soon(t), &musterv1.StartRequest{})
		require.NoError(t, err)
		require.NotEqual(t, execution, c.View().ExecutionId)
		c.LiveGang(t, cl, "next", 1, 1, nil)
		StopWorld(t, cl, "next")
		time.Sleep(10 * time.Second)
		require.Equal(t, musterv1.Phase_PHASE_RUNNING, c.View().Phase, "this stop was of one world")
		stop()
		require.Equal(t, musterv1.Phase_PHASE_STOPPED, c.View().Phase, "an empty system stops at once")
	})
}

// TestStop_RefusesJoins: no process joins or creates a world that is stopping, nor any world while
// everything stops. After a start they may.
func TestStop_RefusesJoins(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		requireRefused := func(want musterv1.Reason, world string) {
			t.Helper()
			_, err := cl.Join(Soon(t), client.MemberConfig{World: world, Rank: 1, Key: "late"})
			require.Equal(t, want, Reason(err))
			_, err = cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
				Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 8},
			})
			require.Equal(t, want, Reason(err))
		}
		CreateWorld(t, cl, "w", 2)
		JoinWith(t, cl, client.MemberConfig{World: "w", Handler: takes(20 * time.Second)})
		StopWorld(t, cl, "w")
		requireRefused(musterv1.Reason_REASON_WORLD_STOPPING, "w")
		Join(t, cl, "other", 0)

		_, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Everything: true})
		require.NoError(t, err)
		requireRefused(musterv1.Reason_REASON_SYSTEM_STOPPING, "other")
		requireRefused(musterv1.Reason_REASON_SYSTEM_STOPPING, "new")
		c.Eventually("the end", func() bool { return c.View().Phase == musterv1.Phase_PHASE_STOPPED })
		requireRefused(musterv1.Reason_REASON_SYSTEM_STOPPING, "new")
		require.Equal(t, []string{"other", "w"}, worldNames(c.View()))
		_, err = cl.Cluster().Start(Soon(t), &musterv1.StartRequest{})
		require.NoError(t, err)
		Join(t, cl, "new", 0)
	})
}

// TestStop_NextWorldOfTheName: a world that was ended by its deadline leaves nothing to the next
// one of its name. A late answer to the earlier stop counts neither for the new world nor for its
// stop, and an earlier deadline does not end it.
func TestStop_NextWorldOfTheName(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		first := CreateWorld(t, cl, "w", 1)
		old := JoinMute(t, c, &musterv1.JoinRequest{World: "w", Key: "old", Address: "tcp:old:1"})
		stop := func(timeout time.Duration) uint64 {
			r, err := cl.Cluster().Stop(Soon(t), &musterv1.StopRequest{Worlds: []string{"w"}, ProcTimeoutNs: int64(timeout)})
			require.NoError(t, err)
			return r.Operation
		}
		outcome := func(operation uint64) string {
			op, err := cl.Cluster().WaitStop(Soon(t), operation)
			require.NoError(t, err)
			require.Len(t, op.Targets, 1)
			return op.Targets[0].Outcome
		}
		requireIgnored := func(operation uint64) {
			t.Helper()
			s, end := bareSession(t, c, old, Sixteen("old"))
			defer end()
			require.NoError(t, s.Send(stopResultOf(old, operation)))
			received, err := receive(s, time.Minute)
			require.Equal(t, musterv1.Reason_REASON_SUPERSEDED, Reason(err), "%v", err)
			verdict := received[len(received)-1].GetVerdicts().GetVerdicts()[0]
			require.Equal(t, musterv1.Verdict_KIND_ENDED, verdict.Kind)
			require.Equal(t, Stopped, verdict.Status)
		}
		deadline := stop(1)
		require.Equal(t, "did not answer in time", outcome(deadline))
		second := createWith(t, cl, "w", 1, nil)
		require.Greater(t, second.Generation, first.Generation)
		require.Empty(t, c.World("w").Procs)
		_, err := cl.Cluster().Address(Within(t, 3*time.Second), "w", 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		JoinWith(t, cl, client.MemberConfig{World: "w", Handler: takes(5 * time.Second)})
		requireIgnored(deadline)
		require.Equal(t, Live, c.Status("w"))
		answered := stop(10 * time.Second)
		require.NotEqual(t, deadline, answered)
		requireIgnored(answered)
		require.Equal(t, Stopping, c.Status("w"))
		require.Equal(t, "stopped", outcome(answered))

		createWith(t, cl, "w", 1, nil)
		JoinWith(t, cl, client.MemberConfig{World: "w", Handler: takes(30 * time.Second)})
		last := stop(time.Minute)
		time.Sleep(20 * time.Second) // the deadline of the stop before has passed
		require.Equal(t, Stopping, c.Status("w"))
		require.Equal(t, "stopped", outcome(last))
	})
}
