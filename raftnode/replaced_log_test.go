package raftnode_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

// logHook calls a function on the goroutine that logs a message.
type logHook struct {
	hclog.Logger
	logged func(message string)
}

func (l logHook) Named(string) hclog.Logger     { return l }
func (l logHook) Info(message string, _ ...any) { l.logged(message) }

// compactingUntil is compacting on disks. It calls f when a node logs a message with a prefix.
func compactingUntil(disks map[string]*disk, prefix string, f func()) clusterConfig {
	return clusterConfig{Storage: storageOn(disks), Configure: func(cfg *raftnode.Config) {
		compacting.Configure(cfg)
		cfg.Logger = logHook{hclog.NewNullLogger(), func(message string) {
			if strings.HasPrefix(message, prefix) {
				f()
			}
		}}
	}}
}

// divergeLeader isolates the leader with a log of uncommitted entries, which reaches beyond the
// snapshot of the others.
func divergeLeader(t *testing.T, c *cluster) (old *member) {
	write(t, c, "first")
	old = c.Leader()
	shared := old.Node.Status().LastIndex
	c.Isolate(old.Name)
	raw := encode(t, &musterv1.Entry{Format: 1, RaftTerm: old.Term().Number(), Commands: []*musterv1.Command{line("never")}})
	for range 200 { // more than the others commit meanwhile
		old.Node.Raft().Apply(raw, 0)
	}
	fill(t, c, shared)
	require.Less(t, c.Leader().Node.Status().LastIndex, old.Node.Status().LastIndex)
	settle()                   // Appends from before that snapshot time out.
	c.Network.SetDelay(5 * ms) // lets virtual time pass if snapshots repeat for ever
	return old
}

// A snapshot has replaced a longer log. Before Raft restarts, an append commits the deleted log.
func TestReplacedLog_RaftGetsNothingBeforeItsRestart(t *testing.T) {
	var restarts atomic.Bool
	var resume chan struct{}
	cfg := compactingUntil(map[string]*disk{}, "restarting Raft", func() {
		restarts.Store(true)
		<-resume
	})
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		resume = make(chan struct{})
		old := divergeLeader(t, c)
		deleted, leader := old.Node.Status(), c.Leader()
		c.Heal()
		c.Eventually("the snapshot", restarts.Load)

		trans := dialRaft(t, c, old, leader)
		defer trans.Close()
		err := trans.AppendEntries("", raft.ServerAddress(old.Address), &raft.AppendEntriesRequest{
			RPCHeader: headerOf(leader), Term: leader.Term().Number(),
			PrevLogEntry: deleted.LastIndex, PrevLogTerm: deleted.Term, LeaderCommitIndex: deleted.LastIndex,
		}, &raft.AppendEntriesResponse{})
		close(resume)
		require.ErrorContains(t, err, "restarts Raft")
		write(t, c, "after")
		c.RequireConverged()
	})
}

// A node has stored a snapshot, and crashes before it has deleted its log.
func TestReplacedLog_IsDeletedAtTheStart(t *testing.T) {
	disks, cfg := map[string]*disk{}, compacting
	cfg.Storage = storageOn(disks)
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		old := divergeLeader(t, c)
		d := disks[old.Name]
		replaced := make([]*raft.Log, old.Node.Status().LastIndex)
		for i := range replaced {
			replaced[i] = &raft.Log{}
			require.NoError(t, d.GetLog(uint64(i+1), replaced[i]))
		}
		c.Heal()
		c.RequireConverged()
		c.Kill(old.Name)
		require.NoError(t, d.DeleteRange(1, uint64(len(replaced))))
		require.NoError(t, d.StoreLogs(replaced))

		c.Restart(old.Name)
		write(t, c, "after")
		c.RequireConverged()
		require.NotContains(t, lines(old), "never")
	})
}

// A node has stored a snapshot, and its disk refuses to delete the log for a second.
func TestReplacedLog_IsDeletedAfterAFailure(t *testing.T) {
	disks := map[string]*disk{}
	var old *member
	cfg := compactingUntil(disks, "removing all old logs", sync.OnceFunc(func() {
		disks[old.Name].refuse(errFull)
		time.AfterFunc(time.Second, func() { disks[old.Name].refuse(nil) })
	}))
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		old = divergeLeader(t, c)
		c.Heal()
		write(t, c, "after")
		c.RequireConverged()
	})
}

// A follower begins a snapshot of its own, installs a later one of the leader, and goes on.
func TestReplacedLog_OwnSnapshotEndsLast(t *testing.T) {
	var resume chan struct{}
	var isHeld atomic.Bool
	cfg := compactingUntil(map[string]*disk{}, "starting snapshot", func() {
		if isHeld.CompareAndSwap(false, true) {
			<-resume
		}
	})
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		resume = make(chan struct{})
		leader, others := settled(t, c)
		follower := others[0]
		c.Isolate(follower.Name)
		own := follower.Node.Raft().Snapshot()
		c.Eventually("its snapshot to begin", isHeld.Load)
		fill(t, c, leader.Node.Status().LastIndex)
		c.Heal()
		c.RequireConverged()
		synctest.Wait() // Raft notes the snapshot after the state has changed

		close(resume)
		require.ErrorContains(t, own.Error(), "needless")
		require.Equal(t, leader.Node.Status().LastIndex, follower.Node.Status().LastIndex)
	})
}

// Raft restores the snapshot before it runs. That state must not appear under the index 0.
func TestStatus_HasTheIndexOfASnapshotDuringTheStart(t *testing.T) {
	slowStart := compactingUntil(map[string]*disk{}, "initial configuration", func() { time.Sleep(time.Second) })
	inCluster(t, slowStart, func(t *testing.T, c *cluster) {
		m := c.Leader()
		write(t, c, "before")
		time.Sleep(time.Second) // for a snapshot that is under way
		require.NoError(t, m.Node.Raft().Snapshot().Error())
		index := m.Node.Status().SnapshotIndex
		c.Kill(m.Name)
		c.Restart(m.Name)
		time.Sleep(time.Second / 2)
		require.Zero(t, m.Node.Status().Term, "Raft runs already")
		require.Equal(t, index, m.Node.Status().AppliedIndex)
	})
}
