package raftnode_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/raftnodetest"
)

// hang holds back all data to and from a node, as if its process were stopped.
func hang(c *cluster, m *member) (mend func()) {
	return c.Network.ImpairBoth(raftnodetest.Fault{From: m.Name, Paused: true})
}

// Raft's timers alone need two timeouts at the median. They can still interfere, so single changes
// take that long.
func TestSilence_LeaderIsReplacedAfterOneTimeout(t *testing.T) {
	for name, fault := range map[string]func(*cluster, *member) (mend func()){
		"hangs":   hang,
		"cut off": func(c *cluster, m *member) func() { c.Isolate(m.Name); return c.Heal },
	} {
		for _, timeout := range []time.Duration{raftnode.DefaultTimeout, time.Second} {
			t.Run(fmt.Sprint(name, " ", timeout), func(t *testing.T) {
				var pauses []time.Duration
				cfg := clusterConfig{Configure: func(rc *raftnode.Config) { rc.Timeout = timeout }}
				for range 7 {
					inCluster(t, cfg, func(t *testing.T, c *cluster) {
						old, others := settled(t, c)
						c.Network.SetDelay(time.Millisecond)
						write(t, c, "before")
						term, began := old.Term(), time.Now()
						mend := fault(c, old)
						c.Eventually("another leader", func() bool { return slices.ContainsFunc(others, leads) })
						pauses = append(pauses, time.Since(began))
						require.Error(t, term.ReadBarrier(t.Context()), "the old leader serves reads")
						mend()
						write(t, c, "after")
						c.RequireConverged()
					})
				}
				slices.Sort(pauses)
				require.GreaterOrEqual(t, pauses[0], timeout)
				require.Less(t, pauses[len(pauses)/2], timeout*5/4)
			})
		}
	}
}

func TestSilence_ShortOrOneSided_NoElection(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		term := leader.Term().Number()
		pause := func(m *member, d time.Duration) {
			write(t, c, "before a pause")
			mend := hang(c, m)
			time.Sleep(d)
			mend()
			time.Sleep(raftnode.DefaultTimeout)
		}
		for i := range 10 {
			pause(leader, raftnode.DefaultTimeout*9/10)
			pause(others[i%2], raftnode.DefaultTimeout*time.Duration(4+i)/4)
		}
		require.Equal(t, term, c.Leader().Term().Number())
	})
}

// One voter leaves the election to Raft's timer, as older releases do: its dials to the leader end
// too late. The other one keeps the promise of its pre-vote, so no term is wasted.
func TestSilence_OneVoterSuspects_OneElection(t *testing.T) {
	single := 0
	for range 20 {
		var slow atomic.Value // two addresses
		cfg := clusterConfig{Configure: func(rc *raftnode.Config) {
			self, dial := rc.Advertise, rc.Dial
			rc.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if slow.Load() == self+address {
					time.Sleep(time.Second)
				}
				return dial(ctx, address)
			}
		}}
		inCluster(t, cfg, func(t *testing.T, c *cluster) {
			old, others := settled(t, c)
			term := old.Term().Number()
			slow.Store(others[0].Address + old.Address)
			c.Isolate(old.Name)
			if c.Leader().Term().Number() == term+1 {
				single++
			}
			slow.Store("")
			time.Sleep(time.Second)
		})
	}
	require.GreaterOrEqual(t, single, 19, "the timers of both may end at once")
}

func slowDown(disks map[string]*disk, write time.Duration) {
	for _, d := range disks {
		d.takes.Store(int64(write))
	}
}

// Neither heartbeats nor the answers to probes may wait for a disk.
func TestSilence_SlowDisks_NoElection(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := settled(t, c)
		term := leader.Term().Number()
		for _, timeouts := range []time.Duration{1, 3, 7} { // the fence closes after 10
			slowDown(disks, timeouts*raftnode.DefaultTimeout)
			for _, m := range append(others, leader) {
				outcome := propose(leader, "slowly")
				time.Sleep(timeouts * raftnode.DefaultTimeout * 3 / 4)
				time.AfterFunc(raftnode.DefaultTimeout*3/5, hang(c, m)) // long enough for a probe
				require.NoError(t, <-outcome)
			}
		}
		slowDown(disks, 0)
		c.RequireConverged()
		require.Equal(t, term, c.Leader().Term().Number())
	})
}

// The leader falls silent at each stage of a write.
func TestSilence_SlowDisks_LeaderIsReplaced(t *testing.T) {
	const slow = raftnode.DefaultTimeout / 10
	var pauses []time.Duration
	for stage := range time.Duration(15) {
		onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
			old, others := settled(t, c)
			slowDown(disks, slow)
			propose(old, "under way")
			time.Sleep(stage * slow / 5)
			mend, began := hang(c, old), time.Now()
			c.Eventually("another leader", func() bool { return slices.ContainsFunc(others, leads) })
			pauses = append(pauses, time.Since(began))
			mend()
			write(t, c, "after")
			slowDown(disks, 0)
			c.RequireConverged()
		})
	}
	slices.Sort(pauses)
	require.Less(t, pauses[len(pauses)/3], raftnode.DefaultTimeout*5/4+6*slow, "a candidate and its voter write at most three times each")
}
