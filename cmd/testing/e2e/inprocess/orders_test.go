package inprocess

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
)

// TestOrders_TwoInOneEntry: two orders for one host become due in one entry, and both are done.
func TestOrders_TwoInOneEntry(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, cl, "w", 2, 2, nil)
		spawned, _ := a.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
		require.Less(t, a.Run(0).Number, a.Run(1).Number)
	})
}

// TestOrders_OldStreamSpawnAfterStop: a leader without a majority tells a host to start its ranks,
// and cannot commit that this happened. The next leader is asked to stop the world. Each rank is
// started once and ended once, whether the host reaches the next leader before or after the stop.
func TestOrders_OldStreamSpawnAfterStop(t *testing.T) {
	for _, c := range []struct {
		name string
		deaf bool // the host hears nobody but the old leader until the stop has begun
	}{{"the host hears the next leader at once", false}, {"the host hears of it after the stop", true}} {
		t.Run(c.name, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, cluster *Cluster) { oldStreamSpawns(t, cluster, c.deaf) })
		})
	}
}

func oldStreamSpawns(t *testing.T, c *Cluster, deaf bool) {
	cl := c.Client()
	old := c.Leader()
	cut := func(from string) {
		for _, m := range c.Others(old) {
			c.Network.Cut(from, m.Address)
		}
	}
	a := NewAgent()
	var once sync.Once
	a.At = func(step string) {
		if step == "port" { // it has the order, and has not confirmed it
			once.Do(func() {
				cut(old.Address)
				c.Network.Cut("client", old.Address)
				if deaf {
					cut("a")
				}
			})
		}
	}
	a.Join(t, c, "a")
	CreateGang(t, cl, "w", 2, 2, nil)
	c.Eventually("both runs", func() bool { return a.Run(0) != nil && a.Run(1) != nil })
	c.away[old.Name] = true
	next := c.Leader()
	require.NotEqual(t, old.Name, next.Name)
	if deaf {
		next.Node.Read(func(s node.StateAt) {
			require.NotEmpty(t, s.State.Orders(a.Member.Proc()), "the start must not have been confirmed, or this test shows nothing")
		})
	}
	StopWorld(t, cl, "w")
	c.Heal()
	c.AwaitStatus("w", Stopped)
	c.Eventually("the host to know", func() bool { return len(a.Ended()) == 1 })
	spawned, stopped := a.Counts()
	require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
	for rank := range uint32(2) {
		require.Equal(t, 1, stopped[rank], "rank %d was ended once", rank)
	}
	c.RequireConverged()
}

// TestOrders_LeaderKilledBetweenEachPairOfSteps: the leader dies at one step of a start or a stop.
// Each rank is started once and stopped once.
func TestOrders_LeaderKilledBetweenEachPairOfSteps(t *testing.T) {
	for _, step := range []string{"created", "port", "spawn", "started", "live", "stopping", "stop rank", "exited", "world ended"} {
		t.Run(step, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) { killedAt(t, c, step) })
		})
	}
}

func killedAt(t *testing.T, c *Cluster, step string) {
	cl := c.Client()
	reached, resume := make(chan struct{}), make(chan struct{})
	var crashed atomic.Bool
	at := func(now string) {
		if now == step && crashed.CompareAndSwap(false, true) {
			close(reached)
			<-resume
		}
	}
	go func() { // the crash, at that step
		<-reached
		c.Kill(c.Leader())
		close(resume)
	}()
	agents := []*Agent{NewAgent(), NewAgent()}
	for i, a := range agents {
		a.At = at
		a.Join(t, c, []string{"a", "b"}[i])
	}
	CreateGang(t, cl, "w", 4, 2, nil)
	at("created")
	c.AwaitStatus("w", Live)
	at("live")
	StopWorld(t, cl, "w")
	at("stopping")
	c.AwaitStatus("w", Stopped)
	<-resume
	for i, a := range agents {
		c.Eventually("the host to know", func() bool { return slices.Equal(a.Ended(), []string{"w 1 Stopped"}) })
		spawned, stopped := a.Counts()
		want := map[uint32]int{uint32(2 * i): 1, uint32(2*i + 1): 1}
		require.Equal(t, want, spawned)
		require.Equal(t, want, stopped)
	}
	for _, m := range c.Members {
		if m.Node == nil {
			c.Start(m)
		}
	}
	c.RequireConverged()
}

// TestDelivery_FailoverCondemnsNobody: a host is slow to accept its orders while leaders change,
// and slow to start its ranks. It reports all the time, so it is not unreachable.
func TestDelivery_FailoverCondemnsNobody(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent()
		hold := make(chan struct{})
		a.At = func(step string) {
			switch step {
			case "port":
				<-hold // it does not confirm, but is heard
			case "spawn":
				time.Sleep(15 * time.Second) // longer than its lease
			}
		}
		a.Join(t, c, "a")
		CreateGang(t, cl, "w", 2, 2, nil)
		incarnation := a.Member.Incarnation()
		for range 3 {
			c.Kill(c.Leader())
			time.Sleep(8 * time.Second)
			for _, m := range c.Members {
				if m.Node == nil {
					c.Start(m)
				}
			}
			time.Sleep(4 * time.Second)
		}
		h := c.Host("a")
		require.Equal(t, Alive, h.Health)
		require.Equal(t, incarnation, h.Proc.Incarnation)
		close(hold)
		c.AwaitStatus("w", Live)
		require.Equal(t, incarnation, a.Member.Incarnation())
		spawned, _ := a.Counts()
		require.Equal(t, map[uint32]int{0: 1, 1: 1}, spawned)
	})
}
