package process

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// The tests of this file load the machine, so they are not parallel.

// grpcUser calls the first server without the SDK, and so without retries.
type grpcUser struct {
	person
	token string
	conn  *grpc.ClientConn
}

func (c *Cluster) newGRPCUser(t *testing.T, name, team string) grpcUser {
	t.Helper()
	authority := x509.NewCertPool()
	require.True(t, authority.AppendCertsFromPEM([]byte(c.succeeds("access", "ca"))))
	secure := credentials.NewTLS(&tls.Config{RootCAs: authority, ServerName: tlsconf.ServerName})
	conn, err := grpc.NewClient(c.Servers[0].Address, grpc.WithTransportCredentials(secure), grpc.WithNoProxy())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	token := c.must("access", "add", name, "--role", "operator", "--team", team, "--lasting")
	return grpcUser{person: c.callerWith("MUSTER_TOKEN=" + token), token: token, conn: conn}
}

func (u grpcUser) signed(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+u.token)
}

func (u grpcUser) jobs() musterv1grpc.JobServiceClient {
	return musterv1grpc.NewJobServiceClient(u.conn)
}

func isRejectedAsFull(err error) bool {
	return rpcstatus.Refusal(err).GetReason() == musterv1.Reason_REASON_FULL
}

// newSlowServer starts a server that uses one CPU, so that a test can overload it on any machine.
func newSlowServer(t *testing.T) *Cluster {
	c := planned(t, client.Config{}, cluster.Plan{Size: 1, Flags: settings})
	c.Servers[0].Prefix = []string{"env", "GOMAXPROCS=1"}
	return c.startAll()
}

// costlyListing creates worlds, and returns a request that costs the server far more than its
// caller: each name is compared with each pattern, and none matches.
func (c *Cluster) costlyListing(t *testing.T) *musterv1.ListJobsRequest {
	listing := &musterv1.ListJobsRequest{}
	for i := range 50 {
		spec := &musterv1.WorldSpec{World: fmt.Sprintf("w%030d", i), Shape: &musterv1.Shape{Dims: []uint32{1}}}
		_, err := c.client.Cluster().UpsertWorld(soon(t), &musterv1.UpsertWorldRequest{Spec: spec})
		require.NoError(t, err)
		listing.Patterns = append(listing.Patterns, "*[x]*")
	}
	return listing
}

// flood repeats a call in some goroutines. stop waits for the calls that are in progress.
func flood(callers int, call func()) (stop func()) {
	var isStopped atomic.Bool
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for !isStopped.Load() {
				call()
			}
		})
	}
	return func() {
		isStopped.Store(true)
		all.Wait()
	}
}

func TestOverload_DelaysOnlyItsCaller(t *testing.T) {
	need.RealTime(t)
	const callers = 400
	c := newSlowServer(t)
	s := c.Servers[0]
	ann, bob := c.newGRPCUser(t, "ann", "vision"), c.newGRPCUser(t, "bob", "audio")
	require.NotContains(t, c.must("alarm", "list"), "throttled")
	listing := c.costlyListing(t)
	var served atomic.Int64
	stop := flood(callers, func() {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, _ = ann.jobs().ListJobs(ann.signed(ctx), listing)
		served.Add(1)
	})
	defer stop()
	hasBacklog := func() bool { return s.metric("muster_admission_waiting_calls") > callers/2 }
	c.Eventually("a backlog", hasBacklog)
	c.shows(`"kind": "throttled"[^}]*ann of team vision is throttled for too many calls \(ListJobs\)`, "alarm", "list", "-o", "json")
	require.Positive(t, s.metric("muster_admission_wait_seconds_total"))

	// In a single queue, the whole backlog would be served before each of bob's calls. A stall of the
	// machine can also look like that, so only the calls that overtake are counted.
	overtakes := 0
	c.Eventually("ten calls of bob that overtake the backlog", func() bool {
		hadBacklog, before := hasBacklog(), served.Load()
		_, err := bob.jobs().ListJobs(bob.signed(soon(t)), listing)
		require.NoError(t, err)
		if hadBacklog && served.Load()-before < callers/8 {
			overtakes++
		}
		return overtakes == 10
	})
	bob.must(t, "world", "create", "of-bob", "--procs", "1")
}

// TestOverload_RejectsWritesWithoutApplyingThem: while two of three servers are stopped, no write
// ends, so a part of a burst must wait for its turn on any machine. If the third server has noticed
// the outage before the burst arrives, it answers at once, and the test stops the others again.
func TestOverload_RejectsWritesWithoutApplyingThem(t *testing.T) {
	need.RealTime(t)
	c := New(t, "--election-timeout", "3s")
	ann := c.newGRPCUser(t, "ann", "vision")
	signalOthers := func(signal syscall.Signal) {
		for _, s := range c.Servers[1:] {
			s.Signal(signal)
		}
	}
	var rejected []string
	round := 0
	c.Eventually("a rejected write", func() bool {
		round++
		view, err := c.client.Cluster().View(soon(t), &musterv1.ViewRequest{PageSize: 1})
		require.NoError(t, err)
		signalOthers(syscall.SIGSTOP)
		defer signalOthers(syscall.SIGCONT)
		errs := make([]error, 600) // a lone writer has a window of 512
		nameOf := func(i int) string { return fmt.Sprint("w", round, "-", i) }
		var burst sync.WaitGroup
		for i := range errs {
			burst.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				_, errs[i] = musterv1grpc.NewSystemServiceClient(ann.conn).UpsertWorld(ann.signed(ctx), &musterv1.UpsertWorldRequest{
					Meta: &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16s", nameOf(i)), Issued: view.Number},
					Spec: &musterv1.WorldSpec{World: nameOf(i), Shape: &musterv1.Shape{Dims: []uint32{1}}},
				})
			})
		}
		burst.Wait()
		for i, err := range errs {
			if isRejectedAsFull(err) {
				require.ErrorContains(t, err, "was not applied")
				rejected = append(rejected, nameOf(i))
			}
		}
		return len(rejected) > 0
	})
	c.must("world", "create", "last", "--procs", "1") // follows all writes that have reached the log
	worlds := strings.Fields(c.must("world", "list"))
	require.Contains(t, worlds, "last")
	for _, name := range rejected {
		require.NotContains(t, worlds, name)
	}
}

// TestOverload_ClientsRetryRejectedCalls: the queue has room for about 2,700 of these requests.
func TestOverload_ClientsRetryRejectedCalls(t *testing.T) {
	need.RealTime(t)
	c := newSlowServer(t)
	request := c.costlyListing(t)
	request.Labels = []*musterv1.Label{{Key: "large", Value: strings.Repeat("x", 4000)}}
	stop := flood(3500, func() {
		ctx, cancel := context.WithTimeout(t.Context(), 4*patience)
		defer cancel()
		_, err := c.client.Cluster().ListJobs(ctx, request)
		assert.NoError(t, err)
	})
	defer stop()
	c.Eventually("a rejected call", func() bool { return c.Servers[0].metrics()[`muster_limited_total{limit="pages"}`] > 0 })
}

// TestWatches_AreLimitedForEachCaller: ann uses up her watches, and her colleague still gets one.
func TestWatches_AreLimitedForEachCaller(t *testing.T) {
	need.RealTime(t)
	c := OneServer(t)
	ann, cat := c.newGRPCUser(t, "ann", "vision"), c.newGRPCUser(t, "cat", "vision")
	c.newGRPCUser(t, "bob", "audio")
	const limit = 4096 // with several teams
	ctx, closeWatches := context.WithCancel(t.Context())
	defer closeWatches()
	// A watch of the server's health counts as a watch, but costs nothing while it is open.
	watches := make([]healthgrpc.Health_WatchClient, limit)
	for i := range watches {
		var err error
		watches[i], err = healthgrpc.NewHealthClient(ann.conn).Watch(ann.signed(ctx), &healthgrpc.HealthCheckRequest{})
		require.NoError(t, err)
	}
	for _, watch := range watches {
		_, err := watch.Recv()
		require.NoError(t, err)
	}

	view, err := c.client.Cluster().View(soon(t), &musterv1.ViewRequest{})
	require.NoError(t, err)
	cat.must(t, "world", "create", "news", "--procs", "1")
	watchAs := func(name string, u grpcUser) *Program {
		return startBinary(t, "env", name, "MUSTER_TOKEN="+u.token, Binary(t),
			"watch", "--servers", c.Addresses(), "--from", fmt.Sprint(view.Number))
	}
	ofAnn := watchAs("ann", ann)
	c.Eventually("a rejected watch", func() bool { return c.Servers[0].metrics()[`muster_limited_total{limit="streams"}`] > 0 })
	ofCat := watchAs("cat", cat)
	c.Eventually("an event for cat", func() bool { return strings.Contains(ofCat.Log(), "news") })
	require.NotContains(t, ofAnn.Log(), "news")
	closeWatches()
	c.Eventually("an event for ann", func() bool { return strings.Contains(ofAnn.Log(), "news") })
}

// TestStarts_ArePaced: each host gets a whole window of orders, and is slow to confirm them. So the
// leader must wait for the timeout of one window before it sends the next. A busy machine can only
// make that longer.
func TestStarts_ArePaced(t *testing.T) {
	need.RealTime(t)
	const hosts, window, windowTimeout = 4, 2048, time.Second
	c := OneServer(t, slices.Concat(longLease, []string{"--proc-timeout", "2m"})...)
	var reached atomic.Int64
	confirming, confirm := context.WithCancel(t.Context())
	defer confirm()
	for i := range hosts {
		count := sync.OnceFunc(func() { reached.Add(1) })
		sdkHost{accept: func(*client.Rank) {
			count()
			<-confirming.Done()
		}}.join(t, c, fmt.Sprint("host", i), "large", window)
	}

	began := time.Now()
	c.must("world", "create", "large", "--procs", fmt.Sprint(hosts*window), "--procs-per-host", fmt.Sprint(window))
	c.Eventually("orders at all hosts", func() bool { return reached.Load() == hosts })
	// The leader's clock is coarse, so the bound leaves out one timeout.
	require.Greater(t, time.Since(began), (hosts-2)*windowTimeout)
	confirm()
	c.wait(t, 0, "large", "live")
}
