package raftnode_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/storage"
)

// tearOlderMetaPage raises a doubt, and loses nothing.
func tearOlderMetaPage(b []byte) { b[os.Getpagesize()-newerMetaPage(b)+32] ^= 1 }

// rememberLog returns a function that tears the log of a stopped node back to what it is now, and
// loses the record of its end.
func (d *dirs) rememberLog(t *testing.T, m *member) (tearBack func()) {
	then, err := readWritten(filepath.Join(d.of(m.Name), "raft.db"))
	require.NoError(t, err)
	return func() {
		d.change(t, m, func(b []byte) {
			copy(b, then)
			tearOlderMetaPage(b)
		})
		require.NoError(t, os.Truncate(filepath.Join(d.of(m.Name), "log-end"), 0))
	}
}

// forgetElectorate leaves the identity of a stopped node as v1.5.0 would have written it.
func (d *dirs) forgetElectorate(t *testing.T, m *member) {
	id, _, err := storage.Describe(d.of(m.Name))
	require.NoError(t, err)
	id.Electorate = storage.Electorate{}
	text, err := json.Marshal(id)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(d.of(m.Name), "node.json"), text, 0o600))
}

func requireNoLeader(t *testing.T, members ...*member) {
	t.Helper()
	for _, m := range members {
		never(t, 4*time.Second, m.Name+" leads", func() bool { return leads(m) })
	}
}

func TestDoubt_TheFirstServerDoesNotLeadAlone(t *testing.T) {
	for _, knowsOthers := range []bool{false, true} {
		for _, isUpgraded := range []bool{false, true} {
			t.Run(fmt.Sprintf("its log has the others: %v, from v1.5.0: %v", knowsOthers, isUpgraded), func(t *testing.T) {
				onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
					first, _ := settled(t, c)
					tearBack := d.rememberLog(t, first)
					n2, n3 := c.join("n2", first), c.join("n3", first)
					settle()
					if knowsOthers {
						require.Len(t, c.voters(), 1)
						tearBack = d.rememberLog(t, first)
					}
					time.Sleep(15 * time.Second)
					require.Len(t, c.voters(), 3)
					write(t, c, "precious")
					killAll(c)
					tearBack()
					if isUpgraded {
						d.forgetElectorate(t, first)
					}
					for range 3 { // The first start rewrites the addresses from the log.
						c.Restart(first.Name)
						never(t, 7*time.Second, "it leads", func() bool { return leads(first) })
						require.Condition(t, hasProblem(first, "it waits for n2 and n3"))
						c.Kill(first.Name)
					}

					n2.join, n3.join = []string{n3.Address}, []string{n2.Address}
					restartAll(c)
					awaitNoProblem(c)
					require.Equal(t, []string{"before", "precious"}, lines(first))
				})
			})
		}
	}
}

// withSpare runs f when the only voter has lost a write that its spare has. Both are stopped.
func withSpare(t *testing.T, f func(t *testing.T, c *cluster, d *dirs, voter, spare *member)) {
	onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
		voter, _ := settled(t, c)
		spare := c.join("n2", voter)
		settle()
		write(t, c, "precious")
		c.RequireConverged()
		killAll(c)
		d.change(t, voter, undoLastWrite)
		f(t, c, d, voter, spare)
	})
}

func TestDoubt_TheOnlyVoterAsksItsSpare(t *testing.T) {
	withSpare(t, func(t *testing.T, c *cluster, d *dirs, voter, spare *member) {
		c.Restart(voter.Name)
		requireNoLeader(t, voter)
		c.Restart(spare.Name)
		never(t, 10*time.Second, "a leader", func() bool { return leads(voter) })
		killAll(c)
		c.Restart(voter.Name) // It remembers the answer.
		requireNoLeader(t, voter)
		require.Condition(t, hasProblem(voter, "run `muster server recover` on n2"))

		saved := &journal{}
		_, err := raftnode.Recover(d.of(spare.Name), saved, true)
		require.NoError(t, err)
		require.Equal(t, []string{"before", "precious"}, saved.lines)

		c.Kill(voter.Name)
		_, err = storage.AcceptLoss(d.of(voter.Name))
		require.NoError(t, err)
		c.Restart(voter.Name)
		require.Equal(t, []string{"before"}, lines(c.Leader()))
	})
}

func TestDoubt_ASilentSpareBlocksNobody(t *testing.T) {
	withSpare(t, func(t *testing.T, c *cluster, _ *dirs, voter, _ *member) {
		c.Restart(voter.Name)
		require.Equal(t, voter, c.Leader())
		require.Condition(t, hasNotice(voter, "without an answer from n2, which may have a copy"))
	})
}

func TestDoubt_WaitsForNoRemovedServer(t *testing.T) {
	for _, isUpgraded := range []bool{false, true} {
		t.Run(fmt.Sprint("from v1.5.0: ", isUpgraded), func(t *testing.T) {
			onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
				leader, others := settled(t, c)
				require.NoError(t, leader.Node.Remove(t.Context(), others[0].Node.Status().ServerID, ""))
				if isUpgraded { // Only a later entry shows that the removal is committed.
					write(t, c, "kept")
					write(t, c, "lost")
					settle()
				}
				killAll(c)
				for _, m := range []*member{leader, others[1]} {
					d.change(t, m, tearOlderMetaPage)
					if isUpgraded {
						d.forgetElectorate(t, m)
					}
					c.Restart(m.Name)
				}
				write(t, c, "after")
			})
		})
	}
}

// entrylessConn breaks when it should carry entries while they are lost.
type entrylessConn struct {
	net.Conn
	losesEntries *atomic.Bool
}

func (c entrylessConn) Write(b []byte) (int, error) {
	if q := decodeRequest(b); q != nil && len(q.Entries) > 0 && c.losesEntries.Load() {
		_ = c.Close()
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Write(b)
}

// losingEntries is onFiles with a switch that keeps entries from arriving. Heartbeats and votes
// pass.
func losingEntries(t *testing.T, f func(t *testing.T, c *cluster, d *dirs, losesEntries *atomic.Bool)) {
	t.Parallel()
	d := newDirs(t)
	var losesEntries atomic.Bool
	cfg := clusterConfig{Storage: d.openForRepair, Configure: func(cfg *raftnode.Config) {
		dial := cfg.Dial
		cfg.Dial = func(ctx context.Context, to string) (net.Conn, error) {
			conn, err := dial(ctx, to)
			if err != nil {
				return nil, err
			}
			return entrylessConn{conn, &losesEntries}, nil
		}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) { f(t, c, d, &losesEntries) })
}

// The longest log that answers ends with a removal that was never committed. The voter that it
// removes has led a later term.
func TestDoubt_TrustsNoUncommittedRemoval(t *testing.T) {
	losingEntries(t, func(t *testing.T, c *cluster, d *dirs, losesEntries *atomic.Bool) {
		deposed, others := settled(t, c)
		holder, victim := others[0], others[1]
		end := deposed.Node.Status().LastIndex
		losesEntries.Store(true)
		brief, cancel := context.WithTimeout(t.Context(), 50*ms)
		defer cancel()
		require.Error(t, deposed.Node.Remove(brief, holder.Node.Status().ServerID, ""))
		require.Len(t, deposed.Node.Status().Servers, 2)
		c.Kill(deposed.Name)
		c.Eventually("an election", func() bool { return leads(holder) || leads(victim) })
		if leads(victim) {
			require.NoError(t, holder.Node.Stand(t.Context()))
		}
		c.Eventually("a new term", func() bool { return holder.Node.Status().LastIndex == end+2 })
		losesEntries.Store(false)
		require.Equal(t, holder, c.Leader())

		killAll(c)
		d.change(t, victim, undoLastWrite)
		c.Restart(deposed.Name)
		c.Restart(victim.Name)
		requireNoLeader(t, deposed, victim)
		require.Condition(t, hasProblem(victim, "it waits for "+holder.Name))
	})
}

func TestDoubt_KeepsTheAddressOfAVoterUntilItsRemovalIsCommitted(t *testing.T) {
	losingEntries(t, func(t *testing.T, c *cluster, d *dirs, losesEntries *atomic.Bool) {
		leader, others := settled(t, c)
		losesEntries.Store(true)
		brief, cancel := context.WithTimeout(t.Context(), 50*ms)
		defer cancel()
		require.Error(t, leader.Node.Remove(brief, others[0].Node.Status().ServerID, ""))
		c.Isolate(leader.Name)
		settle()
		require.Len(t, leader.Node.Status().Servers, 2)
		stored, err := os.ReadFile(filepath.Join(d.of(leader.Name), "addresses.json"))
		require.NoError(t, err)
		require.Contains(t, string(stored), others[0].Address)
	})
}

// Raft's timers are off during a doubt, so Raft still follows the dead leader.
func TestDoubt_VotesAfterItsLeaderHasDied(t *testing.T) {
	losingEntries(t, func(t *testing.T, c *cluster, d *dirs, losesEntries *atomic.Bool) {
		leader, others := settled(t, c)
		victim := others[0]
		write(t, c, "precious")
		c.RequireConverged()
		killIdle(c, victim)
		d.change(t, victim, undoLastWrite)
		losesEntries.Store(true)
		c.Restart(victim.Name)
		settle()
		require.Condition(t, hasProblem(victim, "it waits for "+leader.Name+", which leads"))
		require.False(t, victim.Node.Status().Serving)
		require.Zero(t, leader.Node.Status().FailureTolerance)

		c.Isolate(leader.Name)
		c.Eventually("an election", func() bool { return leads(others[1]) })
		losesEntries.Store(false)
		c.Heal()
		awaitNoProblem(c)
		require.Contains(t, lines(victim), "precious")
	})
}

func TestDoubt_AndDamageNameEachOther(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		settled(t, c)
		doubting, damaged := c.Members[1], c.Members[2]
		killAll(c)
		d.change(t, doubting, undoLastWrite)
		d.change(t, damaged, spoilEntry)
		restartAll(c)
		c.Eventually("the first alarm", hasProblem(doubting, "it waits for n3, which may have that write; n3 runs, but its files are damaged"))
		c.Eventually("the second alarm", hasProblem(damaged, "n2 is in doubt"))
		require.Condition(t, hasProblem(doubting, "do not go back to v1.4.0"))
		for _, m := range []*member{doubting, damaged} {
			require.NotContains(t, m.Node.Status().Problem, "start")
		}
	})
}

func TestDoubt_AnAcceptedLossKeepsWhatHasAnswered(t *testing.T) {
	onFiles(t, 1, func(t *testing.T, c *cluster, d *dirs) {
		first, _ := settled(t, c)
		tearBack := d.rememberLog(t, first)
		c.join("n2", first)
		c.join("n3", first)
		time.Sleep(20 * time.Second)
		write(t, c, "precious")
		c.RequireConverged()
		killAll(c)
		tearBack()
		c.Restart("n1")
		c.Restart("n2")
		c.Eventually("the answer of n2", hasProblem(first, "it waits for n3,"))
		c.Kill("n1")
		doubt, err := storage.AcceptLoss(d.of("n1"))
		require.NoError(t, err)
		require.Equal(t, "n2", doubt.Holder)
		c.Restart("n1")
		require.Equal(t, []string{"before", "precious"}, lines(c.Leader()))
	})
}

func TestDoubt_AboutItsOwnRemovalOfAVoter(t *testing.T) {
	onFiles(t, 2, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		require.NoError(t, leader.Node.Remove(t.Context(), others[0].Node.Status().ServerID, ""))
		killAll(c)
		d.change(t, leader, undoLastWrite)
		c.Restart(leader.Name)
		time.Sleep(10 * time.Second)
		require.Condition(t, hasProblem(leader, "it waits for "+others[0].Name))
	})
}

func TestDoubt_OfTwoVotersFindsTheWriteOnASpare(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		spare := c.join("n4", leader)
		settle()
		c.Kill(others[1].Name)
		write(t, c, "precious")
		c.RequireConverged()
		for _, m := range []*member{others[0], leader} {
			killIdle(c, m)
			d.change(t, m, undoLastWrite)
		}
		for _, m := range c.Members[:3] {
			c.Restart(m.Name)
		}
		requireNoLeader(t, c.Members...)
		require.Condition(t, hasProblem(leader, "run `muster server recover` on "+spare.Name))
	})
}

func TestDoubt_EndsWithTheRemovalOfADeadVoter(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		dead := others[1].Node.Status().ServerID
		c.Kill(others[1].Name)
		c.Kill(others[0].Name)
		d.change(t, others[0], tearOlderMetaPage)
		c.Restart(others[0].Name)
		time.Sleep(15 * time.Second)
		require.Condition(t, hasProblem(others[0], "it waits for "+others[1].Name))
		require.NoError(t, leader.Node.Remove(t.Context(), dead, ""))
		awaitNoProblem(c)
	})
}
