package raftnode_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

// compacting configures frequent snapshots and short logs.
var compacting = clusterConfig{Configure: func(rc *raftnode.Config) { rc.SnapshotBytes, rc.TrailingLogs = 64<<10, 8 }}

// fill writes until the leader has taken a snapshot beyond an index.
func fill(t *testing.T, c *cluster, beyond uint64) {
	t.Helper()
	for i := range 1000 {
		_, err := c.Leader().term.Load().Propose(t.Context(), line(fmt.Sprintf("%d %s", i, strings.Repeat("x", 4<<10))))
		if err != nil {
			t.Log("fill:", err) // in real time, a machine that stalls causes an election
		}
		time.Sleep(time.Millisecond) // virtual: lets the node write a snapshot
		if c.Leader().Node.Status().SnapshotIndex > beyond+16 {
			return
		}
	}
	t.Fatal("no snapshot")
}

func TestSnapshot_FollowerCatchesUpAndRestarts(t *testing.T) {
	inCluster(t, compacting, func(t *testing.T, c *cluster) {
		write(t, c, "first")
		leader, others := followers(c)
		follower := others[0]
		c.Kill(follower.Name)
		fill(t, c, leader.Node.Status().LastIndex)
		c.Restart(follower.Name)
		c.RequireConverged()
		require.NotZero(t, follower.Node.Status().SnapshotIndex, "it needed a snapshot")
		require.Equal(t, "first", lines(follower)[0])

		c.Kill(follower.Name)
		c.Restart(follower.Name)
		write(t, c, "last")
		c.RequireConverged()
	})
}

// slowJournal is a journal whose snapshots take writingTime.
type slowJournal struct {
	journal
	written *atomic.Int32
}

const writingTime = time.Second

func (j *slowJournal) Freeze() (raftnode.Frozen, error) {
	f, err := j.journal.Freeze()
	return slowFrozen{f, j.written}, err
}

type slowFrozen struct {
	raftnode.Frozen
	written *atomic.Int32
}

func (f slowFrozen) WriteTo(w io.Writer) (int64, error) {
	time.Sleep(writingTime)
	f.written.Add(1)
	return f.Frozen.WriteTo(w)
}

// slowSnapshots configures one node with a slowJournal, and counts its snapshots.
func slowSnapshots(written *atomic.Int32) clusterConfig {
	cfg := compacting
	cfg.Nodes = 1
	cfg.Machine = func(string) raftnode.StateMachine { return &slowJournal{written: written} }
	return cfg
}

// Entries that are applied while a snapshot is written do not trigger another one, unless they are
// enough for that.
func TestSnapshot_NotTriggeredTwice(t *testing.T) {
	written := &atomic.Int32{}
	cfg := slowSnapshots(written)
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		for range 2 {
			before := written.Load()
			for range 16 {
				write(t, c, strings.Repeat("x", 4<<10))
			}
			time.Sleep(writingTime / 2)
			for range 8 {
				write(t, c, "meanwhile")
			}
			time.Sleep(5 * writingTime)
			require.Equal(t, before+1, written.Load())
		}
	})
}

// If snapshots take long and the log grows fast, a node writes snapshots for a quarter of the time,
// not always.
func TestSnapshot_PausesBetween(t *testing.T) {
	written := &atomic.Int32{}
	cfg := slowSnapshots(written)
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		for began := time.Now(); time.Since(began) < 20*writingTime; time.Sleep(writingTime / 5) {
			write(t, c, strings.Repeat("x", 64<<10))
		}
		require.InDelta(t, 5, written.Load(), 1)
	})
}

// A former leader has uncommitted entries, and the log of the others no longer reaches back to
// where the logs diverge. The node installs a snapshot once and continues. Raft alone would install
// it forever.
func TestSnapshot_DivergentFollowerInstallsOnce(t *testing.T) {
	decoded := map[string]int{}
	cfg := compacting
	cfg.Machine = func(name string) raftnode.StateMachine { return &journal{decoded: func() { decoded[name]++ }} }
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		old := divergeLeader(t, c)
		c.Heal()
		c.RequireConverged()
		time.Sleep(10 * time.Second) // virtual: enough for more installations
		write(t, c, "after")
		c.RequireConverged()
		require.NotContains(t, lines(old), "never")
		require.LessOrEqual(t, decoded[old.Name], 4, "once from the leader, perhaps again before Raft restarts, and at that restart")
	})
}

func TestPark_UnknownEntryFormat(t *testing.T) {
	inCluster(t, clusterConfig{}, func(t *testing.T, c *cluster) {
		write(t, c, "known")
		leader := c.Leader()
		raw := encode(t, &musterv1.Entry{Format: 2, RaftTerm: leader.Term().Number(), Commands: []*musterv1.Command{line("future")}})
		require.NoError(t, leader.Node.ApplyRaw(raw))
		c.Eventually("all nodes to park", func() bool {
			for _, m := range c.Members {
				if m.Node.Status().Problem == "" {
					return false
				}
			}
			return true
		})
		synctest.Wait() // another goroutine ends the term
		index := leader.Node.Status().AppliedIndex + 1
		for _, m := range c.Members {
			s := m.Node.Status()
			require.Contains(t, s.Problem, fmt.Sprintf("index %d", index))
			require.Contains(t, s.Problem, "newer version")
			require.Equal(t, []string{"known"}, lines(m), "the state remains")
			require.Nil(t, m.Term(), "a parked node does not lead")
			require.Error(t, m.Node.Raft().Snapshot().Error(), "the log keeps the entry")
		}
		time.Sleep(10 * time.Second) // virtual: they only pass leadership around
		for _, m := range c.Members {
			require.Nil(t, m.Term())
			c.Kill(m.Name)
			c.Restart(m.Name)
		}
		c.Eventually("the node to park again after a restart", func() bool { return c.Members[0].Node.Status().Problem != "" })
	})
}

func TestPark_OneNodeDoesNotStopTheOthers(t *testing.T) {
	cfg := clusterConfig{Machine: func(name string) raftnode.StateMachine {
		return &journal{unknown: map[string]string{"n2": "new"}[name]}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		old := c.Member("n2")
		for c.Leader() == old {
			require.NoError(t, old.Node.TransferLeadership(context.Background(), ""))
		}
		write(t, c, "new")
		c.Eventually("n2 to park", func() bool { return old.Node.Status().Problem != "" })
		require.Contains(t, old.Node.Status().Problem, "unknown command")
		write(t, c, "without n2")
		c.Kill(c.Leader().Name)
		write(t, c, "without the first leader") // n2 votes, and resigns if it is elected
		require.NotSame(t, old, c.Leader())
		require.Empty(t, lines(old))
	})
}
