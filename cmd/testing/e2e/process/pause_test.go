package process

import (
	"context"
	"math/rand/v2"
	"runtime/pprof"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestPausedLeader_ExpiresNobody: a leader hangs for longer than a lease and is replaced. When it
// resumes, it follows, and no member has expired. Then all three servers hang for as long, and
// again no member expires.
func TestPausedLeader_ExpiresNobody(t *testing.T) {
	need.RealTime(t)
	c := New(t, quickElections, "--report-interval", "250ms", "--lease", "3s", "--grace", "1s")
	const longer = 3500 * time.Millisecond // than a lease
	l := newLoad(0, c.Client(), new(atomic.Int64), rand.Uint64())
	require.NoError(t, l.createCrew())
	var members []*client.Member // fewer than the brake would hold back
	for rank := range uint32(4) {
		m, err := l.join(rank)
		require.NoError(t, err)
		require.Less(t, time.Duration(m.Timeouts().GetLeaseNs()), longer)
		members = append(members, m)
	}
	defer func() {
		if t.Failed() {
			for rank, m := range members {
				t.Logf("rank %d: lease until %v, error %v", rank, m.Lease(), m.Err())
			}
			_ = pprof.Lookup("goroutine").WriteTo(t.Output(), 1)
		}
	}()
	requireNobodyExpired := func() {
		t.Helper()
		for rank, m := range members {
			require.NoError(t, m.Err())
			require.Equal(t, l.procs[place(l, rank)], m.Incarnation(), "rank %d was taken for dead, and came back", rank)
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		view, err := l.client.Cluster().ViewAll(ctx, &musterv1.ViewRequest{IncludeEnded: true})
		require.NoError(t, err)
		require.NoError(t, compare(view, []*load{l})) // all Alive as the incarnations that they were
	}
	clock := func() time.Duration {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		view, err := l.client.Cluster().View(ctx, &musterv1.ViewRequest{})
		require.NoError(t, err)
		return time.Duration(view.GetClockNs())
	}
	require.NoError(t, l.world(1))

	old := c.Leader()
	before := clock()
	old.Signal(syscall.SIGSTOP)
	require.NoError(t, l.world(2))
	require.NotEqual(t, old.Name, c.Leader().Name)
	require.NoError(t, l.world(3))
	c.Eventually("a lease to pass", func() bool { return clock() > before+longer })
	requireNobodyExpired()
	old.Signal(syscall.SIGCONT)
	c.WaitReady()
	c.Eventually("the old leader to follow", func() bool {
		for i, node := range c.Status().GetNodes() {
			if c.Servers[i] == old {
				return node.GetRole() == musterv1.NodeStatus_NODE_ROLE_FOLLOWER
			}
		}
		return false
	})
	require.NoError(t, l.world(4))
	requireNobodyExpired()

	before = clock()
	began := time.Now()
	for _, s := range c.Servers {
		s.Signal(syscall.SIGSTOP)
	}
	time.Sleep(longer)
	for _, s := range c.Servers {
		s.Signal(syscall.SIGCONT)
	}
	c.WaitReady()
	require.NoError(t, l.world(5))
	charged := clock() - before
	require.Less(t, charged, time.Since(began)-longer/2, "the pause was charged")
	c.Eventually("a later report of each member", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		view, err := l.client.Cluster().View(ctx, &musterv1.ViewRequest{Worlds: []string{l.crew()}})
		if err != nil || len(view.GetWorlds()) != 1 {
			return false
		}
		for _, p := range view.Worlds[0].Procs {
			if time.Duration(view.ClockNs-p.ReportAgeNs) < before+charged {
				return false
			}
		}
		return true
	})
	requireNobodyExpired()
	c.RequireConverged()
}
