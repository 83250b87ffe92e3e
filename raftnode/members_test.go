package raftnode_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/raftnodetest"
)

// join starts an empty node that knows one address.
func (c *cluster) join(name string, through *member) *member {
	m := &member{Name: name, Address: name + ".new:7700", memory: raftnodetest.NewStorage(name), join: []string{through.Address}}
	c.Members = append(c.Members, m)
	c.start(m)
	return m
}

func (c *cluster) voters() (names []string) {
	for _, s := range c.Leader().Node.Status().Servers {
		if s.Voter {
			names = append(names, s.Name)
		}
	}
	return names
}

// remove follows the leader, as clients do.
func (c *cluster) remove(m *member, successor string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for {
		if err := c.Leader().Node.Remove(ctx, m.memory.Identity().ServerID, successor); !errors.Is(err, raftnode.ErrNotLeader) {
			return err
		}
	}
}

// inQuietCluster has fewer heartbeats, for tests that take minutes of virtual time.
func inQuietCluster(t *testing.T, cleanup time.Duration, f func(*testing.T, *cluster)) {
	inCluster(t, clusterConfig{Configure: func(cfg *raftnode.Config) { cfg.Timeout, cfg.CleanupDeadAfter = 500*time.Millisecond, cleanup }}, f)
}

func TestMembers_VotersStayOdd(t *testing.T) {
	inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
		_, others := followers(c)
		n4 := c.join("n4", others[0])
		time.Sleep(15 * time.Second)
		require.Len(t, c.voters(), 3)
		require.True(t, n4.Node.Status().Serving)
		c.join("n5", n4)
		time.Sleep(9 * time.Second)
		require.Len(t, c.voters(), 3, "n5 is not stable yet")
		time.Sleep(8 * time.Second)
		require.Len(t, c.voters(), 5)
		require.Equal(t, 2, c.Leader().Node.Status().FailureTolerance)

		removed := c.Leader()
		require.NoError(t, c.remove(removed, ""))
		time.Sleep(15 * time.Second)
		require.Len(t, c.voters(), 3)
		require.NotContains(t, c.voters(), removed.Name)
		require.False(t, removed.Node.Status().Serving)
		require.Contains(t, removed.Node.Status().Problem, "if it was removed")

		dead := c.Leader().Name
		c.Kill(dead)
		time.Sleep(18 * time.Second)
		require.Len(t, c.voters(), 3)
		require.NotContains(t, c.voters(), dead, "the surplus server has taken its vote")
		require.Len(t, c.Leader().Node.Status().Servers, 4, "dead servers stay by default")
	})
}

func TestMembers_Refusals(t *testing.T) {
	inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		twin := c.join(others[0].Name, leader)
		time.Sleep(time.Second)
		require.Contains(t, twin.Node.Status().Problem, "has a node "+twin.Name+" already")
		c.close(twin)

		c.Kill(others[0].Name)
		for _, m := range []*member{leader, others[1]} {
			require.ErrorContains(t, c.remove(m, ""), "first start, replace or remove "+others[0].Name)
		}
		require.ErrorContains(t, c.remove(others[1], others[0].Name), "caught up")
		require.ErrorContains(t, c.remove(others[0], "n9"), "n9 has not joined")
		require.ErrorContains(t, c.remove(others[0], others[0].Name), "cannot replace itself")
		require.Len(t, c.voters(), 3)
		for _, m := range []*member{others[0], others[0], others[1]} {
			require.NoError(t, c.remove(m, ""))
		}
		require.ErrorContains(t, c.remove(leader, ""), "the only voter")
		write(t, c, "alone")
	})
}

func TestMembers_CleanupLeavesThree(t *testing.T) {
	inQuietCluster(t, 5*time.Second, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		c.Kill(others[0].Name)
		time.Sleep(15 * time.Second)
		require.Len(t, c.voters(), 3)
		c.join("n4", leader)
		time.Sleep(15 * time.Second)
		require.ElementsMatch(t, []string{leader.Name, others[1].Name, "n4"}, c.voters())
		require.Len(t, leader.Node.Status().Servers, 3)
	})
}

// After all first nodes are gone, no flag of any node names an address that works.
func TestMembers_AddressesSurviveRestarts(t *testing.T) {
	inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
		write(t, c, "before")
		for _, old := range slices.Clone(c.Members) {
			require.NoError(t, c.remove(old, c.join(old.Name+"b", old).Name))
			c.Kill(old.Name)
		}
		c.Members = c.Members[3:]
		killAll(c)
		c.Move("n2b", "moved:7800")
		restartAll(c)
		write(t, c, "after")
		c.RequireConverged()
		require.Equal(t, "before", lines(c.Leader())[0])
		killLeader(t, c, raftnode.DefaultTimeout/2)
	})
}

func TestMembers_DeadServerIsNotPromoted(t *testing.T) {
	inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		c.join("n4", leader)
		time.Sleep(3 * time.Second)
		c.Kill("n4")
		c.Kill(others[0].Name)
		require.NoError(t, c.remove(others[0], ""))
		require.ElementsMatch(t, []string{leader.Name, others[1].Name}, c.voters())
		write(t, c, "with a majority")
	})
}

// In an idle cluster, the log of a dead voter is as long as any.
func TestHandOver_PassesADeadVoter(t *testing.T) {
	for dead := range 2 {
		inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
			leader, others := followers(c)
			c.RequireConverged()
			c.Kill(others[dead].Name)
			began := time.Now()
			require.NoError(t, leader.Node.HandOver(t.Context()))
			require.Less(t, time.Since(began), 100*time.Millisecond)
			require.Equal(t, others[1-dead].Name, c.Leader().Name)
		})
	}
}

// The leader only reaches the voter that it demotes. Its heartbeats must end with its term.
func TestMembers_LeaderIsCutOffDuringChange(t *testing.T) {
	inCluster(t, clusterConfig{Nodes: 4}, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		c.RequireConverged()
		for _, m := range others[1:] {
			c.Network.Cut(leader.Address, m.Address)
		}
		began := time.Now()
		leader.Node.Raft().DemoteVoter(raft.ServerID(others[0].memory.Identity().ServerID), 0, 0)
		c.Eventually("another leader", func() bool { return slices.ContainsFunc(others, func(m *member) bool { return m.Term() != nil }) })
		require.Less(t, time.Since(began), 2500*time.Millisecond)
	})
}

// The order to take over the leadership may arrive after a demotion.
func TestMembers_NonvoterDoesNotStand(t *testing.T) {
	inCluster(t, clusterConfig{Nodes: 4}, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		from, to := []byte(leader.memory.Identity().ServerID), others[0].memory.Identity().ServerID
		require.NoError(t, leader.Node.Raft().DemoteVoter(raft.ServerID(to), 0, 0).Error())
		c.RequireConverged()
		order := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: from, Addr: from}}
		require.ErrorContains(t, leader.Node.Transport().TimeoutNow(raft.ServerID(to), raft.ServerAddress(to), order, &raft.TimeoutNowResponse{}), "no vote")

		// An order can pass while the demotion is being stored. Then the server must not win.
		err := others[0].Node.Transport().RequestVote(raft.ServerID(from), raft.ServerAddress(from), &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
		require.ErrorContains(t, err, "no vote")
	})
}

// The leader dies while it changes the vote of a server. Each of its three followers has received
// nothing, the change, or also the next entry. They are a majority before and after the change.
func TestMembers_LeaderDiesDuringChange(t *testing.T) {
	for name, change := range map[string]func(*raft.Raft, raft.ServerID) raft.Future{
		"remove":  func(r *raft.Raft, id raft.ServerID) raft.Future { return r.RemoveServer(id, 0, 0) },
		"demote":  func(r *raft.Raft, id raft.ServerID) raft.Future { return r.DemoteVoter(id, 0, 0) },
		"promote": func(r *raft.Raft, id raft.ServerID) raft.Future { return r.AddVoter(id, raft.ServerAddress(id), 0, 0) },
	} {
		for i := range 27 {
			received := []int{i / 9, i / 3 % 3, i % 3} // the first follower is the subject
			if received[1] > received[2] {
				continue // the two others are alike
			}
			t.Run(fmt.Sprint(name, received), func(t *testing.T) {
				inCluster(t, clusterConfig{Nodes: 4}, func(t *testing.T, c *cluster) {
					leader, others := followers(c)
					r, subject := leader.Node.Raft(), raft.ServerID(others[0].memory.Identity().ServerID)
					if name == "promote" {
						require.NoError(t, r.DemoteVoter(subject, 0, 0).Error())
					}
					c.RequireConverged()
					for sent, send := range []func(){func() { change(r, subject) }, func() { r.Barrier(0) }} {
						for i, m := range others {
							if received[i] == sent {
								c.Network.Cut(leader.Address, m.Address)
							}
						}
						send()
						time.Sleep(10 * time.Millisecond)
					}
					c.Kill(leader.Name)
					write(t, c, "after")
				})
			})
		}
	}
}

// A voter was away while the third one was replaced. It returns after the leader has died.
func TestMembers_VoteForUnknownServer(t *testing.T) {
	inQuietCluster(t, 0, func(t *testing.T, c *cluster) {
		leader, others := followers(c)
		c.RequireConverged()
		c.Kill(others[0].Name)
		require.NoError(t, c.remove(others[1], c.join("n4", leader).Name))
		c.Kill(others[1].Name)
		write(t, c, "before")
		c.Kill(leader.Name)
		c.Restart(others[0].Name)
		write(t, c, "after")
		c.RequireConverged()
	})
}

func TestMembers_PlansAgainAfterAnotherChange(t *testing.T) {
	var meanwhile func()
	guard := func(context.Context, []string, []string) (func(), error) {
		meanwhile()
		return func() {}, nil
	}
	inCluster(t, clusterConfig{Configure: func(cfg *raftnode.Config) { cfg.GuardRemoval = guard }}, func(t *testing.T, c *cluster) {
		leader := c.Leader()
		n4 := c.join("n4", leader)
		c.Eventually("n4 to join", func() bool { return n4.Node.Status().Serving })
		id := n4.memory.Identity().ServerID
		meanwhile = sync.OnceFunc(func() {
			require.NoError(t, leader.Node.Raft().AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0).Error())
		})
		require.NoError(t, c.remove(n4, ""))
		require.Len(t, leader.Node.Status().Servers, 3)
	})
}
