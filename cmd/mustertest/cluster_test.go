package mustertest_test

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/mustertest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// patience is long, because these tests must pass on a busy machine.
const patience = 3 * time.Minute

func soon(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func createWorld(t testing.TB, c *client.Client, name string) {
	t.Helper()
	_, err := c.Cluster().UpsertWorld(soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{}}})
	require.NoError(t, err)
}

func worlds(t *testing.T, c *client.Client) []*musterv1.WorldView {
	t.Helper()
	view, err := c.Cluster().ViewAll(soon(t), &musterv1.ViewRequest{})
	require.NoError(t, err)
	return view.GetWorlds()
}

func newClient(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// recorder is a test that keeps its log and its fatal error.
type recorder struct {
	testing.TB
	mu    sync.Mutex
	log   strings.Builder
	fatal string
}

func (r *recorder) Log(args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintln(&r.log, args...)
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.fatal = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// fatalOf returns the message with which f fails its test.
func fatalOf(t *testing.T, f func(testing.TB)) string {
	r := &recorder{TB: t}
	var done sync.WaitGroup
	done.Go(func() { f(r) })
	done.Wait()
	return r.fatal
}

func TestStart_ClustersAreIndependent(t *testing.T) {
	t.Parallel()
	for i, servers := range []int{0, 1, 3, 3} {
		t.Run(fmt.Sprint(servers), func(t *testing.T) {
			t.Parallel()
			cluster := mustertest.Start(t, mustertest.Config{Servers: servers})
			cfg := cluster.ClientConfig()
			require.Len(t, cfg.Servers, max(servers, 1))
			for _, address := range cfg.Servers {
				require.Regexp(t, `^127\.0\.0\.1:\d+$`, address)
			}
			createWorld(t, cluster.Client(), fmt.Sprint("w", i))
			require.Len(t, worlds(t, newClient(t, cfg)), 1)
		})
	}
}

// The developer's own cluster may be configured in the environment.
func TestStart_IgnoresTheEnvironment(t *testing.T) {
	other := mustertest.Start(t, mustertest.Config{})
	cfg := other.ClientConfig()
	t.Setenv("MUSTER_SERVERS", strings.Join(cfg.Servers, ","))
	t.Setenv("MUSTER_SECRET", cfg.Keys.Current().Text())
	t.Setenv("MUSTER_TOKEN", "")
	t.Setenv("MUSTER_TOKEN_FILE", "")
	t.Setenv("MUSTER_INSECURE", "")
	createWorld(t, newClient(t, client.Config{}), "theirs") // as the comment of ClientConfig describes

	t.Setenv("MUSTER_TOKEN", "not a token")
	t.Setenv("MUSTER_INSECURE", "1")
	require.Empty(t, worlds(t, mustertest.Start(t, mustertest.Config{}).Client()))
	require.Len(t, worlds(t, other.Client()), 1)
}

func TestKillLeader_MembersAndWritesSurvive(t *testing.T) {
	t.Parallel()
	cluster := mustertest.Start(t, mustertest.Config{Servers: 3})
	c := cluster.Client()
	me, err := c.Join(soon(t), client.MemberConfig{World: "w0"})
	require.NoError(t, err)
	incarnation := me.Incarnation()

	// From the second round on, the quorum includes a restarted server.
	const rounds = 4
	for round := range rounds {
		killed := cluster.KillLeader(t)
		createWorld(t, c, fmt.Sprint("w", round))
		leader, err := c.Cluster().FindLeader(soon(t))
		require.NoError(t, err)
		require.NotEqual(t, killed, leader.GetNode())
		cluster.Restart(t, killed)
	}
	require.Len(t, worlds(t, c), rounds)
	require.Equal(t, incarnation, me.Incarnation())
	require.NoError(t, me.Complete(soon(t)))
}

func TestConfig_LeaseExpiresASilentMember(t *testing.T) {
	t.Parallel()
	const lease = 3 * time.Second
	cluster := mustertest.Start(t, mustertest.Config{Lease: lease})
	createWorld(t, cluster.Client(), "w")
	process := newClient(t, cluster.ClientConfig())
	me, err := process.Join(soon(t), client.MemberConfig{World: "w"})
	require.NoError(t, err)
	require.EqualValues(t, lease, me.Timeouts().GetLeaseNs())
	require.NoError(t, process.Close())
	for ctx := soon(t); worlds(t, cluster.Client())[0].GetProcs()[0].GetHealth() != musterv1.Health_HEALTH_EXPIRED; {
		require.NoError(t, ctx.Err())
		time.Sleep(50 * time.Millisecond)
	}
}

func TestMisuse_FailsTheTest(t *testing.T) {
	t.Parallel()
	start := func(cfg mustertest.Config) string { return fatalOf(t, func(t testing.TB) { mustertest.Start(t, cfg) }) }
	assert.Equal(t, "mustertest: Config.Servers is 2; use 1 or 3", start(mustertest.Config{Servers: 2}))
	assert.Contains(t, start(mustertest.Config{Lease: time.Millisecond}), "Config.Lease is 1ms: ")
	assert.Contains(t, start(mustertest.Config{Lease: -time.Second}), "Config.Lease is -1s: ")
	assert.Empty(t, start(mustertest.Config{Lease: time.Hour}))

	var cluster *mustertest.Cluster
	kill := func(t testing.TB) { cluster.KillLeader(t) }
	restart := func(name string) string { return fatalOf(t, func(t testing.TB) { cluster.Restart(t, name) }) }
	cluster = mustertest.Start(t, mustertest.Config{})
	assert.Contains(t, fatalOf(t, kill), "set Config.Servers to 3")
	assert.Contains(t, restart("n1"), "n1 is still running")
	assert.Contains(t, restart("n4"), `there is no server "n4"`)

	t.Run("three", func(t *testing.T) {
		cluster = mustertest.Start(t, mustertest.Config{Servers: 3})
		killed := cluster.KillLeader(t)
		assert.Contains(t, fatalOf(t, kill), killed+" is still down, so the cluster would lose its quorum")
		createWorld(t, cluster.Client(), "w") // The second call did not kill anything.
	})
	assert.Contains(t, fatalOf(t, kill), "the cluster has stopped")
	assert.Contains(t, restart("n1"), "the cluster has stopped")
}

func TestStart_LogsThroughTheTest(t *testing.T) {
	t.Parallel()
	r := &recorder{}
	t.Run("cluster", func(t *testing.T) {
		r.TB = t
		mustertest.Start(r, mustertest.Config{})
	})
	require.Regexp(t, `\[INFO\] +n1\S*: created a cluster`, r.log.String())
}

// This test counts the goroutines of the whole process, so it must not run in parallel.
func TestCleanup_LeavesNothing(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, name := range []string{"TMPDIR", "HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"} {
		t.Setenv(name, dir)
	}
	before := runtime.NumGoroutine()
	t.Run("cluster", func(t *testing.T) {
		cluster := mustertest.Start(t, mustertest.Config{Servers: 3})
		_, err := cluster.Client().Join(soon(t), client.MemberConfig{World: "w"})
		require.NoError(t, err)
		cluster.Restart(t, cluster.KillLeader(t))
		cluster.KillLeader(t)
	})
	for began := time.Now(); runtime.NumGoroutine() > before; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > patience {
			stacks := make([]byte, 1<<20)
			t.Fatalf("goroutines are left:\n%s", stacks[:runtime.Stack(stacks, true)])
		}
	}
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, files)
}

// BenchmarkStart measures the time from Start until the first write is committed.
func BenchmarkStart(b *testing.B) {
	for _, servers := range []int{1, 3} {
		b.Run(fmt.Sprint("servers=", servers), func(b *testing.B) {
			for b.Loop() {
				test := &shortTest{recorder: recorder{TB: b}}
				createWorld(b, mustertest.Start(test, mustertest.Config{Servers: servers}).Client(), "w")
				b.StopTimer()
				test.cleanup()
				b.StartTimer()
			}
		})
	}
}

// shortTest lets a benchmark stop each cluster before it starts the next one.
type shortTest struct {
	recorder
	cleanup func()
}

func (s *shortTest) Cleanup(f func())                  { s.cleanup = f }
func (s *shortTest) Fatalf(format string, args ...any) { s.TB.Fatalf(format, args...) }
