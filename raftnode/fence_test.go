package raftnode_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// probation is how long a disk that refused a write must accept writes before its node may lead.
const probation = 10 * time.Second

// disk is a log in memory whose writes can be slow, hang or fail.
type disk struct {
	*raft.InmemStore
	mu      sync.Mutex
	hangs   chan struct{} // closed when writes continue; nil while they do not hang
	refuses error
	takes   atomic.Int64 // nanoseconds for each write
	// after is called after a write or a deletion of entries, and returns its error. May be nil.
	after atomic.Pointer[func(isDeletion bool) error]
}

func (d *disk) write(do func() error) error {
	d.mu.Lock()
	hangs, refuses := d.hangs, d.refuses
	d.mu.Unlock()
	time.Sleep(time.Duration(d.takes.Load()))
	if hangs != nil {
		<-hangs
	}
	if refuses != nil {
		return refuses
	}
	return do()
}

func (d *disk) changed(isDeletion bool) error {
	if after := d.after.Load(); after != nil {
		return (*after)(isDeletion)
	}
	return nil
}

func (d *disk) StoreLogs(logs []*raft.Log) error {
	return d.write(func() error { return errors.Join(d.InmemStore.StoreLogs(logs), d.changed(false)) })
}

func (d *disk) DeleteRange(first, last uint64) error {
	return d.write(func() error { return errors.Join(d.InmemStore.DeleteRange(first, last), d.changed(true)) })
}

func (d *disk) Set(key, v []byte) error {
	return d.write(func() error { return d.InmemStore.Set(key, v) })
}

func (d *disk) SetUint64(key []byte, v uint64) error {
	return d.write(func() error { return d.InmemStore.SetUint64(key, v) })
}

// hang blocks every write until the returned function is called.
func (d *disk) hang() (resume func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	hangs := make(chan struct{})
	d.hangs = hangs
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.hangs = nil
		close(hangs)
	})
}

func (d *disk) refuse(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refuses = err
}

var errFull = errors.New("no space left on device")

// hangReports records the calls of Config.DiskHangs.
type hangReports struct {
	mu sync.Mutex
	at []time.Time
}

func (h *hangReports) times() []time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at
}

// storageOn returns a clusterConfig.Storage that adds the disk of each node to disks.
func storageOn(disks map[string]*disk) func(string) (*storage.Store, error) {
	storages := map[string]*storage.Store{}
	return func(name string) (*storage.Store, error) {
		if storages[name] == nil {
			disks[name] = &disk{InmemStore: raft.NewInmemStore()}
			storages[name] = raftnodetest.NewStorageOn(name, disks[name])
		}
		return storages[name], nil
	}
}

// onDisks runs a cluster in memory. The disk of each node can hang or fail.
func onDisks(t *testing.T, nodes int, f func(t *testing.T, c *cluster, disks map[string]*disk, h *hangReports)) {
	t.Helper()
	disks, h := map[string]*disk{}, &hangReports{}
	cfg := clusterConfig{Nodes: nodes, Storage: storageOn(disks)}
	cfg.Configure = func(c *raftnode.Config) {
		c.DiskHangs = func(string) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.at = append(h.at, time.Now())
		}
	}
	inCluster(t, cfg, func(t *testing.T, c *cluster) { f(t, c, disks, h) })
}

// propose proposes a line on a leader and does not wait for the outcome.
func propose(m *member, text string) (outcome <-chan error) {
	res := make(chan error, 1)
	term := m.Term()
	go func() {
		_, err := term.Propose(context.Background(), line(text))
		res <- err
	}()
	return res
}

// A disk that stalls for less than the fence delay causes no election, neither on the leader nor on
// a follower.
func TestFence_400msStall_NoElection(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := settled(t, c)
		number := leader.Term().Number()
		for _, m := range []*member{leader, others[0]} {
			resume := disks[m.Name].hang()
			res := propose(leader, "during")
			time.Sleep(400 * time.Millisecond)
			resume()
			require.NoError(t, <-res)
			never(t, 3*time.Second, "an election, or a closed fence", func() bool {
				closed, _ := m.Node.Fence()
				return closed || leader.Term() == nil || leader.Node.Status().Term != number
			})
		}
		require.Equal(t, number, c.Leader().Term().Number())
		c.RequireConverged()
	})
}

// A leader whose disk hangs is replaced although its process runs. It serves nothing from then on.
// All acknowledged writes survive, also on that node when its disk works again.
func TestFence_Hang_NewLeaderIn5s(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, h *hangReports) {
		write(t, c, "acknowledged")
		settle()
		old, others := followers(c)
		began := time.Now()
		resume := disks[old.Name].hang()
		defer resume()
		res := propose(old, "in the hung write")
		term := old.Term()
		c.Eventually("another leader", func() bool { return others[0].Term() != nil || others[1].Term() != nil })
		require.Less(t, time.Since(began), 5*time.Second)
		require.Nil(t, old.Term(), "it no longer serves")
		require.ErrorIs(t, <-res, raftnode.ErrOutcomeUnknown)
		_, err := term.Propose(t.Context(), line("to the old leader"))
		require.ErrorIs(t, err, raftnode.ErrNotApplied)
		require.Error(t, term.ReadBarrier(t.Context()))
		write(t, c, "to the new leader")

		s := old.Node.Status()
		require.False(t, s.Serving)
		require.Contains(t, s.Problem, "the disk hangs: a write to the log")
		resume()
		c.RequireConverged()
		require.Equal(t, []string{"acknowledged", "to the new leader"}, lines(c.Leader()))
		closed, mayLead := old.Node.Fence()
		require.False(t, closed)
		require.True(t, mayLead, "after a write that returned, the disk is not on probation")
		require.Empty(t, old.Node.Status().Problem)
		require.Empty(t, h.times())
	})
}

// A write that does not return is reported once, so that the process can exit.
func TestFence_Hang_EndsAfter10s(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, h *hangReports) {
		write(t, c, "before")
		old := c.Leader()
		resume := disks[old.Name].hang()
		defer resume()
		began := time.Now()
		_ = propose(old, "hangs")
		time.Sleep(storage.HangLimit - time.Second)
		require.Empty(t, h.times())
		time.Sleep(10 * time.Second)
		require.Len(t, h.times(), 1)
		require.WithinDuration(t, began.Add(storage.HangLimit), h.times()[0], 200*time.Millisecond)
		resume()
		c.RequireConverged()
	})
}

// The leader continues with the other follower. The node whose disk hangs grants no vote until its
// disk works again.
func TestFence_HungFollower_DoesNotVote(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := settled(t, c)
		resume := disks[others[0].Name].hang()
		defer resume()
		write(t, c, "during")
		time.Sleep(3 * time.Second)
		require.False(t, others[0].Node.Status().Serving)
		require.Contains(t, others[0].Node.Status().Problem, "the disk hangs")
		c.Kill(leader.Name)
		never(t, 5*time.Second, "a leader by the vote of a hung disk", func() bool { return leads(others[0]) || leads(others[1]) })
		resume()
		write(t, c, "after")
	})
}

// A leader whose disk refuses a write steps down at once. It grants no vote until a probe of the
// disk has succeeded. It does not stand for election until all probes have succeeded for 10 s, not
// even if no other node is left.
func TestFence_FailedWrite(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, h *hangReports) {
		old, others := settled(t, c)
		began := time.Now()
		disks[old.Name].refuse(errFull)
		require.ErrorIs(t, <-propose(old, "refused by the disk"), raftnode.ErrOutcomeUnknown)
		c.Eventually("another leader", func() bool { return others[0].Term() != nil || others[1].Term() != nil })
		require.Less(t, time.Since(began), 4*raftnode.DefaultTimeout)
		write(t, c, "after")
		require.Contains(t, old.Node.Status().Problem, "the disk refuses writes: ")
		require.Contains(t, old.Node.Status().Problem, errFull.Error())
		require.False(t, old.Node.Status().Serving)

		// Its process keeps running, so that operators can query it.
		time.Sleep(20 * time.Second)
		require.Empty(t, h.times())
		require.Less(t, old.Node.Status().AppliedIndex, c.Leader().Node.Status().AppliedIndex)
		next := c.Leader()
		c.Kill(next.Name)
		never(t, 5*time.Second, "a leader by the vote of a full disk", func() bool { return c.Running()[0].Term() != nil || c.Running()[1].Term() != nil })
		c.Restart(next.Name)
		write(t, c, "while it is full")

		disks[old.Name].refuse(nil)
		c.Eventually("the first probe", func() bool { closed, _ := old.Node.Fence(); return !closed })
		mended := time.Now()
		c.RequireConverged()
		for _, m := range others {
			c.Network.Isolate(m.Address)
		}
		_, mayLead := old.Node.Fence()
		require.False(t, mayLead)
		require.Contains(t, old.Node.Status().Problem, "the node may lead again")
		c.Eventually("the end of the probation", func() bool { _, mayLead := old.Node.Fence(); return mayLead })
		require.WithinDuration(t, mended.Add(probation), time.Now(), 2*time.Second)
		c.Heal()
		write(t, c, "at the end")
		c.RequireConverged()
		require.Empty(t, old.Node.Status().Problem)
	})
}

// A follower whose log refuses writes would install each snapshot, and need the next one at once.
func TestFence_FailedWrite_InstallsNoSnapshot(t *testing.T) {
	disks, cfg := map[string]*disk{}, compacting
	cfg.Storage = storageOn(disks)
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		write(t, c, "before")
		_, others := followers(c)
		full := others[0]
		disks[full.Name].refuse(errFull)
		fill(t, c, 0)
		time.Sleep(time.Minute)
		require.Zero(t, full.Node.Status().SnapshotIndex)
		disks[full.Name].refuse(nil)
		c.RequireConverged()
	})
}

// A cluster of one node has no leader until the probation of its disk has ended.
func TestFence_LastNodeStandsAfterProbation(t *testing.T) {
	onDisks(t, 1, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		write(t, c, "before")
		m := c.Members[0]
		disks[m.Name].refuse(errFull)
		require.Error(t, <-propose(m, "refused"))
		time.Sleep(3 * time.Second)
		disks[m.Name].refuse(nil)
		never(t, probation-time.Second, "a leader on probation", func() bool { return m.Term() != nil })
		write(t, c, "after")
	})
}

// While all disks refuse writes there is no leader. When they accept writes again, there is one.
func TestFence_AllDisksFull_ComeBack(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		write(t, c, "before")
		for _, d := range disks {
			d.refuse(errFull)
		}
		<-propose(c.Leader(), "refused")
		time.Sleep(10 * time.Second)
		for _, m := range c.Running() {
			require.Nil(t, m.Term())
		}
		for _, d := range disks {
			d.refuse(nil)
		}
		write(t, c, "after")
		c.RequireConverged()
	})
}

// The transport of a node whose disk hangs sends nothing.
func TestFence_SilentNodeRefuses(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, others := settled(t, c)
		hung := others[0]
		resume := disks[hung.Name].hang()
		defer resume()
		write(t, c, "hangs there")
		time.Sleep(2500 * time.Millisecond)
		trans := hung.Node.Transport()
		id, address := raft.ServerID(leader.Node.Status().ServerID), raft.ServerAddress(leader.Address)
		require.Error(t, trans.AppendEntries(id, address, &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}))
		_, err := trans.AppendEntriesPipeline(id, address)
		require.Error(t, err)
		require.Error(t, trans.InstallSnapshot(id, address, &raft.InstallSnapshotRequest{}, &raft.InstallSnapshotResponse{}, nil))
		require.Error(t, trans.RequestVote(id, address, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}))
		require.Error(t, trans.(raft.WithPreVote).RequestPreVote(id, address, &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{}))
	})
}

// A node whose disk has refused a write grants no vote until a probe has succeeded.
func TestFence_NoVoteBeforeAProbe(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		_, others := settled(t, c)
		m := others[0]
		disks[m.Name].refuse(errFull)
		write(t, c, "refused there")
		c.Eventually("a closed fence", func() bool { closed, _ := m.Node.Fence(); return closed })
		disks[m.Name].refuse(nil)
		trans := dialRaft(t, c, m, others[1])
		defer trans.Close()
		defer trans.CloseStreams()
		s := m.Node.Status()
		req := &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(others[1].Node.Status().ServerID), Addr: []byte(others[1].Address)},
			Term:      s.Term + 1, LastLogIndex: s.LastIndex + 10, LastLogTerm: s.Term, LeadershipTransfer: true,
		}
		var resp raft.RequestVoteResponse
		require.NoError(t, trans.RequestVote(raft.ServerID(s.ServerID), raft.ServerAddress(m.Address), req, &resp))
		closed, _ := m.Node.Fence()
		require.True(t, closed)
		require.False(t, resp.Granted)
		c.Eventually("an open fence", func() bool { closed, _ := m.Node.Fence(); return !closed })
		require.NoError(t, trans.RequestVote(raft.ServerID(s.ServerID), raft.ServerAddress(m.Address), req, &resp))
		require.True(t, resp.Granted)
	})
}
