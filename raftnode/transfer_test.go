package raftnode_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// departures are the ways in which a leader gives up its leadership.
var departures = map[string]func(context.Context, *cluster, *member){
	"shutdown": func(ctx context.Context, c *cluster, m *member) { require.NoError(c.t, m.Node.HandOver(ctx)) },
	"transfer": func(ctx context.Context, c *cluster, m *member) {
		require.NoError(c.t, m.Node.TransferLeadership(ctx, ""))
	},
	"resign": func(_ context.Context, _ *cluster, m *member) { m.Term().Resign("for the test") },
}

// requireHeir requires that one of some members leads the next Raft term within a time.
func requireHeir(c *cluster, old *member, heirs []*member, limit time.Duration, depart func(context.Context, *cluster, *member)) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second) // as at a shutdown
	defer cancel()
	term, began := old.Term().Number(), time.Now()
	depart(ctx, c, old)
	c.Eventually("an heir", func() bool { return slices.ContainsFunc(heirs, func(m *member) bool { return m.Term() != nil }) })
	require.Less(c.t, time.Since(began), limit)
	require.Equal(c.t, term+1, c.Leader().Term().Number())
}

// In an idle cluster, the log of a silent voter is as long as any.
func TestTransfer_PassesSilentVoters(t *testing.T) {
	for name, depart := range departures {
		for _, size := range []struct{ nodes, silent int }{{3, 1}, {5, 1}, {5, 2}} {
			for _, ago := range []time.Duration{0, 100 * time.Millisecond, 4 * time.Second} {
				t.Run(fmt.Sprint(name, size, ago), func(t *testing.T) {
					inCluster(t, clusterConfig{Nodes: size.nodes}, func(t *testing.T, c *cluster) {
						leader, others := followers(c)
						c.RequireConverged()
						for _, m := range others[:size.silent] {
							c.Isolate(m.Name)
						}
						time.Sleep(ago)
						requireHeir(c, leader, others[size.silent:], 20*time.Millisecond, depart)
					})
				})
			}
		}
	}
}

// The first voters answer heartbeats, but their disks hang. Idle, they only show it in their turn.
func TestTransfer_PassesSlowVoters(t *testing.T) {
	for name, depart := range departures {
		for busy, turns := range map[bool]time.Duration{true: 0, false: 2 * raftnode.DefaultTimeout} {
			t.Run(fmt.Sprint(name, " busy=", busy), func(t *testing.T) {
				onDisks(t, 5, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
					leader, others := followers(c)
					c.RequireConverged()
					for _, m := range others[:2] {
						defer disks[m.Name].hang()()
					}
					if busy {
						write(t, c, "which they lack")
					}
					requireHeir(c, leader, others[2:], turns+20*time.Millisecond, depart)
				})
			})
		}
	}
}

// The first voter falls silent after it has answered the heartbeat, and before the order arrives.
func TestTransfer_SuccessorFreezesMidway(t *testing.T) {
	const delay = 5 * time.Millisecond
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		c.RequireConverged()
		c.Network.SetDelay(delay)
		time.Sleep(time.Second)
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + 20*time.Millisecond))) // between two heartbeats
		time.AfterFunc(delay*3/2, func() { c.Network.Isolate(others[0].Address) })
		requireHeir(c, leader, others[1:], 2*raftnode.DefaultTimeout, departures["transfer"])
	})
}

func TestTransfer_PrefersAVoterThatServes(t *testing.T) {
	cfg := clusterConfig{Machine: func(name string) raftnode.StateMachine {
		return &journal{unknown: map[string]string{"n1": "new"}[name]}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		if leader := c.Leader(); leader.Name != "n2" {
			require.NoError(t, leader.Node.TransferLeadership(t.Context(), "n2"))
		}
		write(t, c, "new")
		settle()
		requireHeir(c, c.Leader(), c.Members[2:], 20*time.Millisecond, departures["transfer"])
	})
}

// Writes go on while the leader waits for a voter that cannot take over.
func TestTransfer_ToANamedVoterThatCannot(t *testing.T) {
	for _, obstacle := range []string{"does not answer", "has not caught up"} {
		onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
			leader, others := followers(c)
			c.RequireConverged()
			term, named := leader.Term(), others[0].Name
			if obstacle == "does not answer" {
				c.Isolate(named)
			} else {
				defer disks[named].hang()()
				write(t, c, "which it lacks")
			}
			result := make(chan error, 1)
			go func() { result <- leader.Node.TransferLeadership(t.Context(), named) }()
			for len(result) == 0 {
				require.NoError(t, <-propose(leader, "meanwhile"))
				time.Sleep(10 * time.Millisecond)
			}
			require.ErrorContains(t, <-result, "node "+named+" "+obstacle)
			require.Same(t, term, leader.Term())
			requireHeir(c, leader, others[1:], 20*time.Millisecond, departures["shutdown"])
		})
	}
}

// No voter takes its turn. The leader gives up in time, and serves again.
func TestHandOver_EndsWithItsDeadline(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := followers(c)
		for _, m := range others { // they may not lead during their probation
			disks[m.Name].refuse(errFull)
			write(t, c, "refused")
			time.Sleep(10 * time.Millisecond)
			disks[m.Name].refuse(nil)
			c.RequireConverged()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		began := time.Now()
		require.ErrorContains(t, leader.Node.HandOver(ctx), "has not taken over: this node's disk")
		require.Less(t, time.Since(began), time.Second)
		require.NoError(t, <-propose(leader, "afterwards"))
	})
}

func TestRemove_LeaderBesideASilentVoter(t *testing.T) {
	inCluster(t, clusterConfig{Nodes: 5}, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		term := leader.Term().Number()
		c.Isolate(others[0].Name)
		require.NoError(t, c.remove(leader, ""))
		require.NotContains(t, c.voters(), leader.Name)
		require.Equal(t, term+1, c.Leader().Term().Number())
	})
}

// A leader whose disk is full can send nothing, so the others elect its successor.
func TestFence_FullLeaderBesideASilentVoter(t *testing.T) {
	onDisks(t, 5, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := followers(c)
		c.Isolate(others[0].Name)
		disks[leader.Name].refuse(errFull)
		require.Error(t, <-propose(leader, "refused"))
		require.Contains(t, others[1:], c.Leader())
		disks[leader.Name].refuse(nil)
		settle() // until it has stored the new term
	})
}
