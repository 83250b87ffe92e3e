package process

import (
	"context"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/need"
	"muster/transport/client"
)

// TestServer_SIGTERM_HandsOver: a leader that is asked to end transfers its leadership first. No
// request fails, and no member joins again.
func TestServer_SIGTERM_HandsOver(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	stop, end := context.WithCancel(context.Background())
	g, stop := errgroup.WithContext(stop)
	t.Cleanup(func() {
		end()
		_ = g.Wait()
	})
	var acked atomic.Int64
	seed := rand.Uint64()
	worlds, members := newLoad(0, c.Client(), &acked, seed), newLoad(1, c.Client(), &acked, seed)
	require.NoError(t, members.createCrew())
	var stay []*client.Member
	g.Go(func() error { return worlds.until(stop, worlds.world) })
	g.Go(func() error { return members.until(stop, members.member(&stay)) })
	progress := func() {
		before := acked.Load()
		c.Eventually("requests to be acknowledged", func() bool { return acked.Load() > before+20 || stop.Err() != nil })
	}
	progress()

	// A successor that a busy machine stalls for an election timeout misses its turn.
	for round, handovers := 0, 0; handovers < 2; round++ {
		require.Less(t, round, 6, "the successors had to find out by themselves")
		leader := c.Leader()
		began := map[string]int{} // what the logs said before
		for _, s := range c.Servers {
			began[s.Name] = len(s.Log())
		}
		require.Equal(t, 0, leader.Stop())
		require.Contains(t, leader.Log()[began[leader.Name]:], "stopping: transferring leadership")
		heir := c.Leader()
		require.NotEqual(t, leader.Name, heir.Name)
		log := leader.Log()[began[leader.Name]:] + heir.Log()[began[heir.Name]:]
		if !regexp.MustCompile("transfer of leadership failed|the leader has crashed|pre-vote successful").MatchString(log) {
			handovers++
		}
		progress()
		leader.Start()
		c.WaitReady()
	}
	end()
	require.NoError(t, g.Wait())
	for _, m := range stay {
		require.NoError(t, m.Err())
		require.Equal(t, members.procs[place(members, m.Proc().GetRank())], m.Incarnation())
	}
	c.RequireConverged()
}

// TestTransferLeader_BesideAFrozenServer: the first follower by name is frozen. A transfer to it
// fails with the reason, and one without a name chooses the other follower.
func TestTransferLeader_BesideAFrozenServer(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--election-timeout", "1s") // an election would end the leadership by itself
	leader := c.Leader()
	others := slices.DeleteFunc(slices.Clone(c.Servers), func(s *Server) bool { return s == leader })
	frozen, heir := others[0], others[1]
	c.RequireConverged()
	frozen.Signal(syscall.SIGSTOP)
	defer frozen.Signal(syscall.SIGCONT)

	code, _, errs := leader.Muster("cluster", "transfer-leader", frozen.Name)
	require.NotZero(t, code)
	require.Contains(t, errs, "node "+leader.Name+" is still the leader")
	require.Contains(t, errs, "node "+frozen.Name+" does not answer")
	code, out, errs := leader.Muster("cluster", "transfer-leader")
	require.Zero(t, code, errs)
	require.Contains(t, out, "from node "+leader.Name+" to node "+heir.Name)
}
