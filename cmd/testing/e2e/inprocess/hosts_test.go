package inprocess

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func keep(u *musterv1.UpsertWorldRequest) {
	u.Spec.OnFailure = musterv1.FailurePolicy_FAILURE_POLICY_KEEP
}

// TestJoin_SpawnedProgramClaims: a program that a host started joins as its own rank. From then on
// it answers for itself.
func TestJoin_SpawnedProgramClaims(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent()
		a.Join(t, c, "a")
		CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) { u.Spec.Exec.ReadyJoin = true })
		c.Eventually("the program to run", func() bool { return a.Run(0) != nil })
		given := a.Run(0).Order.Proc.Incarnation
		time.Sleep(5 * time.Second)
		require.Equal(t, Starting, c.Status("w"), "it counts once it has joined")

		_, err := cl.Join(Soon(t), client.MemberConfig{World: "w", Key: "other", Machine: "m", Pass: "guess"})
		require.Equal(t, musterv1.Reason_REASON_ALREADY_EXISTS, client.RefusalOf(err).GetReason())
		told := make(chan uint32, 4)
		program, err := cl.Join(Soon(t), client.MemberConfig{
			World: "w", Key: "program", Machine: "a", Address: "tcp:a:1", Pass: a.Run(0).Order.Pass, Handler: StopTold{0, told},
		})
		require.NoError(t, err)
		require.Equal(t, given, program.Incarnation())
		c.AwaitStatus("w", Live)
		p := c.Proc("w", 0)
		require.True(t, p.Assignment.Claimed)
		require.Equal(t, "tcp:a:1", p.Address)

		StopWorld(t, cl, "w") // it is told itself, not its host
		require.Equal(t, uint32(0), <-told)
		a.Run(0).Exited(&musterv1.Exit{})
		c.AwaitStatus("w", Stopped)
		_, stopped := a.Counts()
		require.Empty(t, stopped)
	})
}

// TestJoin_NextProgramClaims: a program that replaces another one within the same run claims the
// rank as well.
func TestJoin_NextProgramClaims(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent()
		a.Join(t, c, "a")
		CreateGang(t, cl, "w", 1, 1, nil)
		c.Eventually("the program to run", func() bool { return a.Run(0) != nil })
		given := a.Run(0).Order.Proc.Incarnation
		for _, address := range []string{"tcp:a:1", "tcp:a:2"} {
			program, err := c.ClientAt(address).Join(Soon(t), client.MemberConfig{
				World: "w", Key: "program", Machine: "a", Address: address, Pass: a.Run(0).Order.Pass,
			})
			require.NoError(t, err)
			require.Equal(t, given, program.Incarnation())
			require.Equal(t, address, c.Proc("w", 0).Address)
		}
	})
}

// TestJoin_HostKeepsItsPlaces: an agent that joins again with its name and key keeps its places,
// and gets the orders that its earlier incarnation had not accepted.
func TestJoin_HostKeepsItsPlaces(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		old, b := NewAgent().Join(t, c, "a"), NewAgent().Join(t, c, "b")
		c.Network.Isolate("a")
		CreateGang(t, c.Client(), "w", 2, 2, nil)
		again := NewAgent().JoinFrom(t, c, "a", "a after its reboot")
		require.Equal(t, old.Member.Proc().Rank, again.Member.Proc().Rank)
		require.Greater(t, again.Member.Incarnation(), old.Member.Incarnation())
		c.AwaitStatus("w", Live)
		c.Heal()
		<-old.Member.Done()
		var ended *client.Ended
		require.ErrorAs(t, old.Member.Err(), &ended)
		require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, ended.Kind)
		for a, want := range map[*Agent]map[uint32]int{old: {}, again: {0: 1, 1: 1}, b: {}} {
			spawned, _ := a.Counts()
			require.Equal(t, want, spawned)
		}
	})
}

// TestHost_ReservedForAWorld: reserved hosts start each rank of their world once, whether the world
// is created before or after they join. A host beyond those that the world needs starts nothing.
func TestHost_ReservedForAWorld(t *testing.T) {
	for _, createdFirst := range []bool{false, true} {
		t.Run(fmt.Sprintf("created first %t", createdFirst), func(t *testing.T) {
			OneNode(t, nil, func(t *testing.T, c *Cluster) { startRanks(t, c, createdFirst) })
		})
	}
}

func startRanks(t *testing.T, c *Cluster, createdFirst bool) {
	create := func() {
		_, err := c.Client().Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{2, 3}}, ProcsPerHost: 3,
		}})
		require.NoError(t, err)
	}
	if createdFirst {
		create()
	}
	agents := map[string]*Agent{}
	for i, name := range []string{"b", "a", "c"} {
		agents[name] = NewAgent("w").Join(t, c, name)
		time.Sleep(3 * time.Second)
		if w := c.World("w"); !createdFirst {
			require.Equal(t, AwaitingCreation, w.Condition.Status)
			require.Zero(t, w.Joined)
		} else if i == 0 {
			require.Equal(t, Starting, w.Condition.Status)
			require.Equal(t, []uint32{6, 3}, []uint32{w.Wanted, w.Joined})
		}
	}
	if !createdFirst {
		create()
	}
	c.AwaitStatus("w", Live)
	w := c.World("w")
	require.Len(t, w.Procs, 6)
	for rank, p := range w.Procs {
		a := agents[p.Machine]
		run := a.Run(uint32(rank))
		o, place := run.Order, uint32(rank/3)
		require.Equal(t, w.Generation, o.Generation)
		require.Equal(t, []uint32{6, uint32(rank % 3), 3, place, 2}, []uint32{o.WorldSize, o.LocalRank, o.LocalWorldSize, o.Place, o.Places})
		require.Equal(t, o.Proc.String(), p.Proc.String())
		require.Equal(t, run.Number, p.Assignment.Order)
		require.Equal(t, musterv1.Assignment_STATE_STARTED, p.Assignment.State)
	}
	var counts []int
	for _, name := range []string{"a", "b", "c"} {
		spawned, stopped := agents[name].Counts()
		require.Empty(t, stopped)
		counts = append(counts, len(spawned))
		require.Len(t, c.Host(name).Places, len(spawned)/3)
	}
	require.Equal(t, []int{3, 3, 0}, counts)
}

// TestHost_ReportsExitsAtOnce: the cluster learns at once how a program ended, or why it could not
// be started. Its host stays alive, and the rank can be restarted.
func TestHost_ReportsExitsAtOnce(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent()
		var missing atomic.Bool
		a.Start = func(r *client.Rank) bool {
			if missing.Load() {
				r.Exited(&musterv1.Exit{Code: 127, Failure: "train: no such program"})
			}
			return !missing.Load()
		}
		a.Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, keep)
		a.Run(1).Exited(&musterv1.Exit{Signal: 9, LastLines: "step 17\n"})
		exited := time.Now()
		failed := func() bool { return c.Health("w", 1) == musterv1.Health_HEALTH_FAILED }
		c.Eventually("the exit", failed)
		require.Less(t, time.Since(exited), time.Second)
		cause := c.World("w").FirstCause
		require.EqualValues(t, 1, cause.Rank)
		require.EqualValues(t, 9, cause.Exit.Signal)
		require.Equal(t, "step 17\n", cause.Exit.LastLines)

		restart := func() {
			_, err := cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w"})
			require.NoError(t, err)
		}
		missing.Store(true)
		restart()
		c.Eventually("the failure to start", func() bool {
			return failed() && strings.Contains(c.Proc("w", 1).Cause, "no such program")
		})
		time.Sleep(12 * time.Second)
		require.Equal(t, Alive, c.Host("a").Health)
		missing.Store(false)
		restart()
		c.AwaitStatus("w", Live)
	})
}

// TestHost_BlinkRestartsNothing: a host that is cut off for less than its lease loses nothing.
func TestHost_BlinkRestartsNothing(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, c.Client(), "w", 2, 2, nil)
		incarnation := healthyIncarnation(t, c)
		for range 2 {
			c.Network.Isolate("a")
			time.Sleep(6 * time.Second)
			c.Network.Heal()
			time.Sleep(6 * time.Second)
		}
		require.Equal(t, incarnation, healthyIncarnation(t, c))
		require.Equal(t, Live, c.Status("w"))
		requireRunsOn(t, a)
	})
}

// requireRunsOn requires that an agent has started its ranks 0 and 1 once and ended neither.
func requireRunsOn(t *testing.T, a *Agent) {
	t.Helper()
	spawned, stopped := a.Counts()
	require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
	require.Empty(t, stopped)
}

func healthyIncarnation(t *testing.T, c *Cluster) uint64 {
	t.Helper()
	p := c.Proc("w", 0)
	require.Equal(t, Alive, p.GetHealth())
	return p.Proc.Incarnation
}

// TestHost_RebootFailsItsRanks: after a reboot a host has none of its earlier programs. Their ranks
// have failed and are restarted only on request. If rank 0 is among them, all ranks must be
// restarted, since they meet at its host.
func TestHost_RebootFailsItsRanks(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		NewAgent().Join(t, c, "a")
		NewAgent().Join(t, c, "b")
		c.LiveGang(t, cl, "w", 4, 2, keep)
		c.Network.Isolate("a")
		again := NewAgent().JoinFrom(t, c, "a", "a after its reboot")
		c.AwaitStatus("w", Unhealthy)
		for rank := range uint32(4) {
			p := c.Proc("w", rank)
			if rank < 2 {
				require.Equal(t, musterv1.Health_HEALTH_FAILED, p.Health)
				require.Contains(t, p.Cause, "its host was restarted")
			} else {
				require.Equal(t, Alive, p.Health)
			}
		}
		time.Sleep(5 * time.Second)
		spawned, _ := again.Counts()
		require.Empty(t, spawned, "nobody asked")
		_, err := cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w"})
		require.ErrorContains(t, err, "restart all ranks")
		r, err := cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w", All: true})
		require.NoError(t, err)
		require.Equal(t, uint32(4), r.Ranks)
		c.AwaitStatus("w", Live)
		spawned, _ = again.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
	})
}

// TestExpired_ComesBackWithoutRestart: a host that was cut off for longer than its lease has
// expired together with its ranks. When it is back, they become new incarnations, and their
// programs keep running.
func TestExpired_ComesBackWithoutRestart(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, nil)
		before := healthyIncarnation(t, c)
		c.Network.Isolate("a")
		c.Eventually("the expiry", func() bool {
			return c.Health("w", 0) == Expired && c.Health("w", 1) == Expired
		})
		time.Sleep(10 * time.Second)
		c.Network.Heal()
		c.AwaitStatus("w", Live)
		require.Greater(t, healthyIncarnation(t, c), before)
		requireRunsOn(t, a)

		StopWorld(t, cl, "w")
		c.AwaitStatus("w", Stopped)
		_, stopped := a.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, stopped)
	})
}

// TestStop_ExitCode143IsStopped: a program that was asked to end is Stopped, whatever its exit
// code. Without being asked it has failed.
func TestStop_ExitCode143IsStopped(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, nil)
		operation := StopWorld(t, cl, "w")
		c.AwaitStatus("w", Stopped)
		v, err := cl.Cluster().ViewStop(Soon(t), operation)
		require.NoError(t, err)
		require.True(t, v.Done)
		require.Equal(t, "stopped: exited with code 143", v.Targets[0].Outcome)
		c.Eventually("the host to know", func() bool { return slices.Equal(a.Ended(), []string{"w 1 Stopped"}) })
		require.NoError(t, a.Member.Err())

		b := NewAgent("v").Join(t, c, "b")
		c.LiveGang(t, cl, "v", 2, 2, nil)
		b.Run(1).Exited(&musterv1.Exit{Code: 143, LastLines: "Terminated\n"})
		c.AwaitStatus("v", Failed)
		_, stopped := b.Counts()
		require.Equal(t, map[uint32]int{0: 1}, stopped, "the others were stopped")
		for _, w := range c.View().Worlds {
			if w.World == "v" {
				require.Equal(t, uint32(1), w.FirstCause.Rank)
				require.Equal(t, "b", w.FirstCause.Machine)
				require.Equal(t, uint32(143), w.FirstCause.Exit.Code)
				require.Equal(t, "Terminated\n", w.FirstCause.Exit.LastLines)
			}
		}
	})
}

// TestStop_RecreatedWorldIsNotHitByOldAnswers: a host that was cut off reports the end of its ranks
// when their world has been replaced. The new world does not change.
func TestStop_RecreatedWorldIsNotHitByOldAnswers(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 1, 1, nil)
		c.Network.Isolate("a")
		StopWorld(t, cl, "w")
		c.AwaitStatus("w", Stopped)
		b := NewAgent()
		CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) { u.ReplaceEnded = true })
		b.Join(t, c, "b")
		c.AwaitStatus("w", Live)
		a.Run(0).Exited(&musterv1.Exit{Code: 3})
		c.Network.Heal()
		c.Eventually("the earlier host to know", func() bool { return slices.Equal(a.Ended(), []string{"w 1 Stopped"}) })
		time.Sleep(5 * time.Second)
		require.NoError(t, a.Member.Err())
		require.Equal(t, Live, c.Status("w"))
		require.Equal(t, Alive, c.Health("w", 0))
		spawned, stopped := b.Counts()
		require.Equal(t, map[uint32]int{0: 1}, spawned)
		require.Empty(t, stopped)
	})
}

// TestHost_ExitSurvivesARestore: a program ends while its host is cut off and the state is
// restored. Its exit code and last lines still reach the cluster.
func TestHost_ExitSurvivesARestore(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, keep)
		var file bytes.Buffer
		save(t, cl, &file)
		c.Network.Isolate("a")
		require.NoError(t, restore(Soon(t), cl, file.Bytes()))
		a.Run(0).Exited(&musterv1.Exit{Code: 3, LastLines: "out of luck\n"})
		c.Network.Heal()
		c.Eventually("the exit", func() bool { return c.Health("w", 0) == musterv1.Health_HEALTH_FAILED })
		require.Equal(t, "exited with code 3: out of luck", c.Proc("w", 0).Cause)
		require.Equal(t, Alive, c.Health("w", 1))
		spawned, stopped := a.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
		require.Empty(t, stopped)
	})
}

// TestHost_RunsOnOverRestores: each restore makes hosts join again. Their programs keep running,
// whichever file is restored: from before, from between, or the same one twice.
func TestHost_RunsOnOverRestores(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		agents := map[string]*Agent{"a": NewAgent().Join(t, c, "a"), "b": NewAgent().Join(t, c, "b")}
		c.LiveGang(t, cl, "w", 4, 2, nil)
		var first, between bytes.Buffer
		save(t, cl, &first)
		for i, file := range []*bytes.Buffer{&first, &first, nil, &first, &between, &between, &first} {
			if file == nil {
				save(t, cl, &between)
				continue
			}
			before := map[string]uint64{}
			for name, a := range agents {
				before[name] = a.Member.Incarnation()
			}
			require.NoError(t, restore(Soon(t), cl, file.Bytes()))
			for name, a := range agents {
				c.Eventually("the new incarnation", func() bool { return a.Member.Incarnation() != before[name] })
			}
			time.Sleep(15 * time.Second)
			require.Equal(t, Live, c.Status("w"), "restore %d: %s", i, c.Condition("w").Reason)
		}
		for _, a := range agents {
			require.NoError(t, a.Member.Err())
			spawned, stopped := a.Counts()
			require.Len(t, spawned, 2)
			for rank, n := range spawned {
				require.Equal(t, 1, n, "rank %d", rank)
			}
			require.Empty(t, stopped)
		}
		c.RequireConverged()
	})
}

// TestHost_TellsOfFailedActors: a host reports failed actors of the ranks within its process. The
// report survives a leader change and counts once.
func TestHost_TellsOfFailedActors(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, keep)
		require.ErrorContains(t, a.Run(1).ReportFailure("w[1].trainer[", errors.New("lost")), "report failure")
		c.Kill(c.Leader())
		require.NoError(t, a.Run(1).ReportFailure("trainer[2]", errors.New("loss is NaN")))
		c.AwaitStatus("w", Unhealthy)
		time.Sleep(10 * time.Second)
		require.Contains(t, c.Condition("w").Reason, "rank 1: actor trainer[2] failed: loss is NaN")
		p := c.Proc("w", 1)
		require.Equal(t, uint32(1), p.FailedActorCount)
		require.Equal(t, Alive, p.Health)
		require.Zero(t, c.Proc("w", 0).FailedActorCount)
	})
}
