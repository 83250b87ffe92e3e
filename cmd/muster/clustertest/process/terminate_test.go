package process

import (
	"context"
	"math/rand/v2"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/transport/client"
)

// TestServer_SIGTERM_HandsOver: a leader that is asked to end transfers its leadership first. No
// request fails, and no member joins again.
func TestServer_SIGTERM_HandsOver(t *testing.T) {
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
