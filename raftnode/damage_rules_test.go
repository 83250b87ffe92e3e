package raftnode_test

import (
	"context"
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

// A bug in one of these rules loses a write only after several coincidences, which the disk search
// draws too rarely. Each test belongs to a mutant in disksearch_mutants_test.go.

func isInDoubt(m *member) bool { return m.Node.Stats().Files.InDoubt }

func TestDoubt_ComparesTermsBeforeIndexes(t *testing.T) {
	doubt := &storage.Doubt{Bound: &storage.Position{Term: 3, Index: 41}}
	require.False(t, doubt.Allows(storage.Position{Term: 2, Index: 50}), "the longer log of a deposed leader")
	require.True(t, doubt.Allows(storage.Position{Term: 4, Index: 40}), "the shorter log of a later leader")
}

func TestDoubt_ASecondTornWriteNeedsANewBound(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		victim, _ := settled(t, c)
		killAll(c)
		for range 2 {
			d.change(t, victim, undoLastWrite)
			store, err := storage.Open(d.of(victim.Name), victim.Name, storage.Bolt)
			require.NoError(t, err)
			doubt := *store.Identity().Doubt
			require.Nil(t, doubt.Bound)
			doubt.Bound = &storage.Position{Term: 100, Index: 100}
			require.NoError(t, store.SetDoubt(&doubt))
			_, votes, _ := store.Raft()
			for range 2 { // These replace both meta pages.
				require.NoError(t, votes.SetUint64([]byte("CurrentTerm"), store.Term()+1))
			}
			require.NoError(t, store.Close())
		}
	})
}

func TestDoubt_WaitsForAVoterThatOnlyOthersKnow(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		leader, others := settled(t, c)
		victim := others[0]
		c.Kill(victim.Name)
		added := c.join("n4", leader)
		c.Eventually("its log", func() bool { return added.Node.Status().AppliedIndex > 0 })
		require.NoError(t, leader.Node.SetVote(t.Context(), added.Node.Status().ServerID, true))
		for _, m := range c.Running() {
			c.Kill(m.Name)
		}
		d.change(t, victim, undoLastWrite)
		for _, m := range c.Members[:3] {
			c.Restart(m.Name)
		}
		settle()
		require.Condition(t, hasProblem(victim, "it waits for n4"))
	})
}

// n3 has so long a lease that it still answers as leader after it was deposed.
func TestDoubt_TrustsNoLeaderWithoutAMajority(t *testing.T) {
	t.Parallel()
	d := newDirs(t)
	open := func(name string) (*storage.Store, error) { return storage.Open(d.of(name), name, storage.Bolt) }
	var isMute atomic.Bool
	configure := func(cfg *raftnode.Config) {
		if cfg.Name != "n3" {
			return
		}
		dial := cfg.Dial
		cfg.Timeout = 20 * time.Second
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if isMute.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return dial(ctx, address)
		}
	}
	inCluster(t, clusterConfig{Storage: open, Configure: configure}, func(t *testing.T, c *cluster) {
		holder, victim, deposed := c.Members[0], c.Members[1], c.Members[2]
		if leader, _ := settled(t, c); leader != deposed {
			require.NoError(t, leader.Node.TransferLeadership(t.Context(), deposed.Name))
		}
		require.Equal(t, deposed, c.Leader())
		isMute.Store(true)
		c.Isolate(deposed.Name)
		write(t, c, "precious")
		killIdle(c, victim)
		c.Kill(holder.Name)
		d.change(t, victim, undoLastWrite)
		c.Heal()
		c.Restart(victim.Name)
		time.Sleep(2 * time.Second)
		require.True(t, leads(deposed))
		require.Condition(t, hasProblem(victim, "it waits for "+holder.Name))
	})
}

// The leader cannot send the victim any entry, and a silent voter leaves only the leader's word.
func TestDoubt_UnderALeaderLastsUntilTheLogIsComplete(t *testing.T) {
	t.Parallel()
	d := newDirs(t)
	open := func(name string) (*storage.Store, error) { return storage.Open(d.of(name), name, storage.Bolt) }
	var unreachable atomic.Value
	configure := func(cfg *raftnode.Config) {
		dial := cfg.Dial
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if unreachable.Load() == address {
				return nil, syscall.ECONNREFUSED
			}
			return dial(ctx, address)
		}
	}
	inCluster(t, clusterConfig{Nodes: 5, Storage: open, Configure: configure}, func(t *testing.T, c *cluster) {
		_, others := settled(t, c)
		victim := others[0]
		killIdle(c, victim)
		c.Kill(others[1].Name)
		d.change(t, victim, undoLastWrite)
		unreachable.Store(victim.Address)
		c.Restart(victim.Name)
		settle()
		require.Condition(t, hasProblem(victim, "it waits for a leader with log entry"))
		unreachable.Store("")
		c.Eventually("the end of the doubt", func() bool { return !isInDoubt(victim) })
		c.RequireConverged()
	})
}

// Without a leader a node applies nothing, so no snapshot can replace its entries.
func TestScrub_KeepsUnappliedEntries(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		m, _ := settled(t, c)
		for i := range 70 { // more than the caches hold
			write(t, c, fmt.Sprint(i))
		}
		written := lines(m)
		killAll(c)
		c.Restart(m.Name)
		settle()
		require.NoError(t, os.Remove(filepath.Join(d.of(m.Name), "raft.db")))
		c.Eventually("new files", hasNotice(m, "has replaced damaged files"))
		c.Kill(m.Name)
		restartAll(c)
		awaitNoProblem(c)
		require.Equal(t, written, lines(m))
	})
}

func TestRepair_WaitsForASoundMajority(t *testing.T) {
	onFiles(t, 3, func(t *testing.T, c *cluster, d *dirs) {
		_, others := settled(t, c)
		victim, unsound := others[0], others[1]
		obstacle := filepath.Join(d.of(unsound.Name), "node.json.tmp")
		require.NoError(t, os.Mkdir(obstacle, 0o700))
		d.change(t, unsound, spoilEntry)
		c.Eventually("the finding", hasProblem(unsound, "its files are damaged"))
		restartDamaged(t, c, d, victim)
		c.Eventually("a refusal", hasProblem(victim, "only 1 of 3 voters are up to date with sound files"))
		require.NoError(t, os.Remove(obstacle))
		require.NoError(t, awaitReopen(c, victim))
	})
}
