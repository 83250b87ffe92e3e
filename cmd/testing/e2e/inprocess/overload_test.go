package inprocess

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
)

// Nothing computes in virtual time. These tests get a backlog from slow links between the servers
// instead, since a caller has only 32 calls of a method in progress.
const serverDelay = 40 * time.Millisecond

func slowServers(c *Cluster) {
	leader := c.Leader()
	for _, m := range c.Others(leader) {
		c.Network.ImpairBoth(raftnodetest.Fault{From: leader.Name, To: m.Name, Delay: serverDelay})
	}
}

// floodViews repeats a listing with 200 callers for each credential.
func floodViews(t *testing.T, c *Cluster, node *Member, credentials ...client.Config) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for _, as := range credentials {
		api := musterv1grpc.NewSystemServiceClient(c.ConnAs(as, node))
		for range 200 {
			callers.Go(func() {
				var err error
				for err == nil {
					_, err = api.View(ctx, &musterv1.ViewRequest{OmitProcs: true})
				}
				assert.Error(t, ctx.Err(), "a call has failed: %v", err)
			})
		}
	}
	return func() {
		cancel()
		callers.Wait()
	}
}

func throttled(t *testing.T, cl *client.Client) (texts string) {
	status, err := cl.Cluster().Status(Soon(t), &musterv1.StatusRequest{})
	require.NoError(t, err)
	for _, alarm := range status.Alarms {
		if alarm.Kind == "throttled" {
			texts += alarm.Text
		}
	}
	return texts
}

func TestOverload_OnlyTheFloodWaits(t *testing.T) {
	for _, source := range []string{"a script", "a script at a follower", "the ranks of a job"} {
		t.Run(source, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) {
				token := c.Identity("ann", Operator, "vision")
				ann := c.ClientAs(token, "ann")
				others := []*client.Client{
					c.ClientAs(c.Identity("cat", Operator, "vision"), "cat"), c.ClientAs(c.Identity("bob", Operator, "audio"), "bob"),
				}
				reader := c.ClientAs(c.Identity("grafana", Reader, ""), "grafana")
				host := NewAgent().Join(t, c, "a")
				c.LiveGang(t, ann, "sweep", 2, 2, nil)
				CreateWorld(t, ann, "mistake", 1)
				node, credentials := c.Leader(), []client.Config{token, token}
				switch source {
				case "a script at a follower":
					node = c.Others(node)[0]
				case "the ranks of a job":
					credentials = []client.Config{host.Pass(0), host.Pass(1)}
				}
				slowServers(c)
				stop := floodViews(t, c, node, credentials...)
				defer stop()
				time.Sleep(3 * time.Second)

				waited := scrape(t, c, node)
				require.InDelta(t, 400-32, waited["muster_admission_waiting_calls"], 32)
				require.Greater(t, waited["muster_admission_wait_seconds_total"], 100.0)
				for i, other := range others {
					CreateWorld(t, other, fmt.Sprint("other-", i), 1)
					began := time.Now()
					_, err := other.Cluster().View(Soon(t), &musterv1.ViewRequest{})
					require.NoError(t, err)
					require.Less(t, time.Since(began), 10*serverDelay)
				}
				began := time.Now()
				StopWorld(t, ann, "mistake")
				require.Less(t, time.Since(began), 10*serverDelay)

				require.Contains(t, throttled(t, c.Client()), "node "+node.Name+": ann of team vision is throttled for too many calls (View)")
				require.Empty(t, throttled(t, reader)+throttled(t, ann))
				require.Zero(t, total(t, c, "muster_expiries_total"))
				stop()
				time.Sleep(16 * time.Second)
				require.Empty(t, throttled(t, c.Client()))
			})
		})
	}
}

func TestOverload_CancelPassesItsCallersListings(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		api := musterv1grpc.NewJobServiceClient(c.Conn(c.Leader()))
		slowServers(c)
		ctx, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		defer callers.Wait()
		defer stop()
		for range 400 {
			callers.Go(func() {
				for ctx.Err() == nil {
					_, _ = api.ListJobs(ctx, &musterv1.ListJobsRequest{Mine: true})
				}
			})
		}
		time.Sleep(time.Second)
		timeOf := func(ctx context.Context, q *musterv1.ListJobsRequest) time.Duration {
			began := time.Now()
			_, err := api.ListJobs(ctx, q)
			require.NoError(t, err)
			return time.Since(began)
		}
		require.Greater(t, timeOf(Soon(t), &musterv1.ListJobsRequest{Mine: true}), 10*serverDelay)
		require.Less(t, timeOf(base.ForCancel(Soon(t)), &musterv1.ListJobsRequest{Mine: true}), 10*serverDelay)
		require.Less(t, timeOf(Soon(t), &musterv1.ListJobsRequest{Generations: []uint64{1}}), 10*serverDelay)
	})
}

func TestOverload_WatchesLeaveRoomForLeases(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.Identity("ann", Operator, "vision")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var refusal error
		for refusal == nil {
			health := healthgrpc.NewHealthClient(c.ConnAs(ann, c.Leader())) // counts as a watch, but has no frames
			for i := 0; i < 2000 && refusal == nil; i++ {
				watch, err := health.Watch(ctx, &healthgrpc.HealthCheckRequest{})
				require.NoError(t, err)
				_, refusal = watch.Recv()
			}
		}
		require.Equal(t, musterv1.Reason_REASON_FULL, Reason(refusal))
		done := &musterv1.AttendRequest{Lease: someLease, End: musterv1.AttendRequest_END_DONE}
		require.NoError(t, c.ClientAs(ann, "laptop").Cluster().Attend(Soon(t), done, func() {}))
	})
}

func TestOverload_EndsOfLeasesTakeTurns(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		slowServers(c)
		var callers sync.WaitGroup
		for range 200 {
			callers.Go(func() {
				done := &musterv1.AttendRequest{Lease: someLease, End: musterv1.AttendRequest_END_DONE}
				assert.NoError(t, cl.Cluster().Attend(Soon(t), done, func() {}))
			})
		}
		callers.Wait()
		require.Greater(t, scrape(t, c, c.Leader())["muster_admission_wait_seconds_total"], 10.0)
	})
}

func TestOverload_RefusedWritesAreNotApplied(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		api := musterv1grpc.NewSystemServiceClient(c.Conn(c.Leader()))
		issued := CreateWorld(t, c.ClientAs(c.Identity("bob", Operator, ""), "bob"), "other", 1).Number // a lone writer would not wait
		slowServers(c)
		errs := make([]error, 600)
		var callers sync.WaitGroup
		for i := range errs {
			callers.Go(func() {
				name := fmt.Sprint("w", i)
				_, errs[i] = api.UpsertWorld(Within(t, 1600*time.Millisecond), &musterv1.UpsertWorldRequest{
					Meta: &musterv1.RequestMeta{Id: Sixteen(name), Issued: issued},
					Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}},
				})
			})
		}
		callers.Wait()
		refused := 0
		for _, err := range errs {
			if err != nil {
				refused++
				require.Equal(t, musterv1.Reason_REASON_FULL, Reason(err), "%v", err)
				require.ErrorContains(t, err, "was not applied")
			}
		}
		require.Positive(t, refused)
		require.Len(t, c.View().Worlds, 1+len(errs)-refused)
		require.EqualValues(t, refused, total(t, c, "muster_limited_total calls"))
	})
}

func TestOverload_ClientsRetryUntilTheirTurn(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		slowServers(c)
		var callers sync.WaitGroup
		for range 700 {
			callers.Go(func() {
				_, err := cl.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{})
				assert.NoError(t, err)
			})
		}
		callers.Wait()
		require.Positive(t, total(t, c, "muster_limited_total pages"))
	})
}

func TestOverload_HTTPSharesTheQueue(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann, bob := c.Identity("ann", Operator, "vision"), c.Identity("bob", Operator, "audio")
		b := newBrowser(t, c, "https://muster")
		b.node = c.Leader()
		slowServers(c)
		defer floodViews(t, c, b.node, ann)()
		time.Sleep(time.Second)
		b.post(200, viewPath, "{}", "Authorization", bob.Token)
		for _, m := range c.Others(b.node) { // so that no call ends, and makes room
			c.Network.Cut(b.node.Address, m.Address)
		}
		time.Sleep(2 * serverDelay)
		require.Contains(t, b.post(429, viewPath, "{}", "Authorization", ann.Token, "Connect-Timeout-Ms", "20"), "not applied")
	})
}
