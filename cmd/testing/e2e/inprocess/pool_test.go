package inprocess

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// schedule cordons, drains or opens a host.
func schedule(t *testing.T, cl *client.Client, host string, state musterv1.Scheduling_State) *musterv1.ScheduleHostResponse {
	t.Helper()
	r, err := cl.Cluster().ScheduleHost(Soon(t), &musterv1.ScheduleHostRequest{
		Host: host, State: state, Reason: "new disk", StopAll: state == musterv1.Scheduling_STATE_DRAINING,
	})
	require.NoError(t, err)
	return r
}

// whyWaiting returns what explain says of a world that waits for hosts.
func whyWaiting(t *testing.T, cl *client.Client, world string) string {
	t.Helper()
	r, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: world})
	require.NoError(t, err)
	return strings.Join(r.Notes, "\n")
}

// TestPool_WorldsWaitInOrder: worlds that fit run beside each other. The others wait for all of
// their hosts, by priority and then in the order of their creation.
func TestPool_WorldsWaitInOrder(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		for _, name := range []string{"a", "b"} {
			NewAgent().Join(t, c, name) // 8 slots
		}
		run := func(world string, procs uint32, priority int32) {
			CreateGang(t, cl, world, procs, 4, func(u *musterv1.UpsertWorldRequest) { u.Spec.Priority = priority })
		}
		run("first", 8, 0)
		run("second", 8, 0)
		run("large", 16, 0)
		run("small", 4, 0)
		run("urgent", 8, 1)
		statuses := func() (live []string) {
			time.Sleep(time.Second)
			for _, w := range c.View().Worlds {
				if w.Condition.Status == Live {
					live = append(live, w.World)
				} else if w.Condition.Status == Pending {
					require.Zero(t, w.Joined, "%s has no rank before it has all hosts", w.World)
				}
			}
			return live
		}
		require.Equal(t, []string{"first", "second"}, statuses())
		require.Contains(t, whyWaiting(t, cl, "urgent"), "waits for 2 of 2 hosts; the pool has 2 hosts: 2 busy")

		StopWorld(t, cl, "first")
		require.Equal(t, []string{"second", "urgent"}, statuses())
		StopWorld(t, cl, "urgent")
		require.Equal(t, []string{"second", "small"}, statuses(), "a smaller world passes the large one")
		StopWorld(t, cl, "second")
		StopWorld(t, cl, "small")
		require.Equal(t, []string{"large"}, statuses())
		for _, name := range []string{"a", "b"} {
			require.EqualValues(t, 8, c.Host(name).UsedSlots)
		}
		c.RequireConverged()
	})
}

// TestPool_WorldThatNoHostFits: a world that no host of the pool can run waits, for longer than the
// start timeout too, and explain says what is missing. It starts as soon as a host joins that has
// it.
func TestPool_WorldThatNoHostFits(t *testing.T) {
	soon := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.Timeouts.StartNs = int64(5 * time.Second)
	}
	for name, test := range map[string]struct {
		ask func(*musterv1.WorldSpec)
		fit func(*client.MemberConfig)
		why string
	}{
		"slots": {
			func(s *musterv1.WorldSpec) { s.Shape.Dims, s.ProcsPerHost = []uint32{16}, 16 },
			func(m *client.MemberConfig) { m.Offer.Slots = 16 },
			"1 with fewer than 16 slots; even if all were idle they could not run it: give --procs-per-host 8",
		},
		"devices": {
			func(s *musterv1.WorldSpec) { s.Exec.DevicesPerProc = 1 },
			func(m *client.MemberConfig) { m.Offer.Devices = []string{"0", "1"} },
			"1 with fewer than 2 GPUs; even if all were idle they could not run it",
		},
		"label": {
			func(s *musterv1.WorldSpec) { s.On = []*musterv1.Label{{Key: "gpu", Value: "h100"}} },
			func(m *client.MemberConfig) { m.Labels = map[string]string{"gpu": "h100"} },
			"1 without gpu=h100; even if all were idle they could not run it",
		},
	} {
		t.Run(name, func(t *testing.T) {
			OneNode(t, soon, func(t *testing.T, c *Cluster) {
				cl := c.Client()
				NewAgent().Join(t, c, "a")
				CreateGang(t, cl, "w", 2, 2, func(u *musterv1.UpsertWorldRequest) { test.ask(u.Spec) })
				time.Sleep(15 * time.Second)
				require.Equal(t, Pending, c.Status("w"))
				require.Contains(t, whyWaiting(t, cl, "w"), "waits for 1 of 1 hosts; the pool has 1 host: "+test.why)
				cfg := NewAgent().Config("b")
				test.fit(&cfg)
				JoinWith(t, c.ClientAt("b"), cfg)
				c.AwaitStatus("w", Live)
				require.Equal(t, "b", c.Proc("w", 0).Machine)
			})
		})
	}
}

// TestPool_Drain: a drain stops the worlds that run on a host, and no other. The host gets no work
// until it is opened again, also if its agent leaves and returns.
func TestPool_Drain(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		CreateGang(t, cl, "w", 4, 8, nil)
		c.LiveGang(t, cl, "v", 4, 8, nil)
		NewAgent().Join(t, c, "b")
		c.LiveGang(t, cl, "other", 8, 8, nil)

		r := schedule(t, cl, "a", musterv1.Scheduling_STATE_DRAINING)
		require.Equal(t, []string{"v", "w"}, r.Worlds)
		op, err := cl.Cluster().WaitStop(Soon(t), r.Operation)
		require.NoError(t, err)
		require.Len(t, op.Targets, 8)
		require.Equal(t, "host a is drained: new disk", c.Condition("w").Reason)
		require.Equal(t, Stopped, c.Status("w"))
		require.Equal(t, Live, c.Status("other"))

		CreateGang(t, cl, "next", 2, 2, nil)
		require.Contains(t, whyWaiting(t, cl, "next"), "1 draining")
		require.NoError(t, a.Member.Leave(Soon(t)))
		again := NewAgent().JoinFrom(t, c, "a", "a after its repair")
		time.Sleep(time.Minute)
		require.Equal(t, Pending, c.Status("next"))
		schedule(t, cl, "a", musterv1.Scheduling_STATE_UNSPECIFIED)
		c.AwaitStatus("next", Live)
		requireRunsOn(t, again)
	})
}

// TestPool_LostHostKeepsItsSlots: nothing else runs in the slots of a lost host before it is known
// what still runs there. When it returns, all of its worlds go on.
func TestPool_LostHostKeepsItsSlots(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := NewAgent().Join(t, c, "a")
		for _, world := range []string{"w", "v"} {
			CreateGang(t, cl, world, 4, 4, keep)
			c.AwaitStatus(world, Live)
		}
		c.Network.Isolate("a")
		c.AwaitLoss("a")
		CreateGang(t, cl, "next", 1, 1, nil)
		require.Contains(t, whyWaiting(t, cl, "next"), "the pool has 1 host: 1 lost")
		for _, world := range []string{"w", "v"} {
			require.Equal(t, Unhealthy, c.Status(world))
			require.Contains(t, c.Condition(world).Reason, "ranks 0, 1, 2, 3 expired on a: its host was lost")
		}
		c.Network.Heal()
		c.AwaitStatus("w", Live)
		c.AwaitStatus("v", Live)
		require.Equal(t, Pending, c.Status("next"))
		spawned, stopped := a.Counts()
		require.Equal(t, map[uint32]int{0: 2, 1: 2, 2: 2, 3: 2}, spawned, "once for each world")
		require.Empty(t, stopped)
		StopWorld(t, cl, "v")
		c.AwaitStatus("next", Live)
	})
}

// TestPool_HostsPageByPage: a client gets all hosts, each once and in order, however many a page
// has.
func TestPool_HostsPageByPage(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		for _, name := range []string{"c", "a", "d", "b", "e"} {
			NewAgent().Join(t, c, name)
		}
		for _, size := range []uint32{0, 1, 2, 5} {
			all, err := c.Client().Cluster().Hosts(Soon(t), &musterv1.HostsRequest{PageSize: size})
			require.NoError(t, err)
			names := ""
			for i, h := range all.Hosts {
				names += h.Name
				require.EqualValues(t, i, h.Proc.Rank)
			}
			require.Equal(t, "cadbe", names, "%d on a page", size)
		}
	})
}

// TestPool_ForwardedCallKeepsItsCaller: the state records who asked for a change, whichever node
// the request was sent to. A client cannot claim another name.
func TestPool_ForwardedCallKeepsItsCaller(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		events := Watch(t, c.Client(), &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_SCHEDULING}})
		ann := c.Identity("ann", Operator, "")
		NewAgent().Join(t, c, "a")
		for i, m := range c.Members {
			q := &musterv1.ScheduleHostRequest{
				Meta: &musterv1.RequestMeta{Id: Sixteen(m.Name)}, Host: "a", State: musterv1.Scheduling_STATE_CORDONED, Reason: m.Name,
			}
			ctx := metadata.AppendToOutgoingContext(Soon(t), "muster-caller", "admin")
			r, err := musterv1grpc.NewSystemServiceClient(c.ConnAs(ann, m)).ScheduleHost(ctx, q)
			require.NoError(t, err)
			require.Equal(t, "ann", r.Scheduling.Caller, "through %s, led by %s", m.Name, c.Leader().Name)
			c.Eventually("the event", func() bool { return len(events.Events()) == i+1 })
			require.Equal(t, "ann", events.Events()[i].Caller)
		}
	})
}

// TestRestore_ReservedWorldIsGone: a host that ran a world which it is reserved for learns that a
// restored state does not have it, although there is a new world of that name.
func TestRestore_ReservedWorldIsGone(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		var file strings.Builder
		_, err := cl.Cluster().SaveState(Soon(t), &file, false)
		require.NoError(t, err)
		a, spare := NewAgent("w").Join(t, c, "a"), NewAgent("w").Join(t, c, "spare")
		generation := CreateGang(t, cl, "w", 1, 1, nil)
		c.AwaitStatus("w", Live)
		require.NoError(t, restore(Soon(t), cl, []byte(file.String())))
		want := []string{fmt.Sprintf("w %d -", generation)}
		c.Eventually("the host to know", func() bool { return slices.Equal(want, a.Ended()) })
		_, stopped := a.Counts()
		require.Equal(t, map[uint32]int{0: 1}, stopped)
		require.Empty(t, spare.Ended(), "it runs any generation")
	})
}
