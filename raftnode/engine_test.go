package raftnode_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// A proof of leadership waits in Raft's queue while the disk hangs, and then Raft stops. Virtual
// time fails the test if a goroutine stays blocked.
func TestClose_EndsCallsThatRaftNeverAnswers(t *testing.T) {
	onDisks(t, 3, func(t *testing.T, c *cluster, disks map[string]*disk, _ *hangReports) {
		leader, _ := settled(t, c)
		time.AfterFunc(8*raftnode.DefaultTimeout, disks[leader.Name].hang())
		leader.Term().Submit(t.Context(), line("hangs"))
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, leader.Term().ReadBarrier(ctx), context.DeadlineExceeded)
		c.Kill(leader.Name)
	})
}

// endlessJournal has a snapshot that never ends.
type endlessJournal struct{ journal }

func (j *endlessJournal) Freeze() (raftnode.Frozen, error) { return j, nil }

func (*endlessJournal) WriteTo(w io.Writer) (_ int64, err error) {
	for ; err == nil; time.Sleep(time.Second) {
		_, err = w.Write(make([]byte, 1<<17))
	}
	return 0, err
}

func TestClose_EndsALongSnapshot(t *testing.T) {
	machine := func(string) raftnode.StateMachine { return &endlessJournal{} }
	inCluster(t, clusterConfig{Nodes: 1, Machine: machine}, func(t *testing.T, c *cluster) {
		snapshot := c.Leader().Node.Raft().Snapshot()
		settle()
		c.Close()
		require.ErrorContains(t, snapshot.Error(), raftnode.ErrNotServing.Error())
	})
}
