package raftnode_test

import (
	"context"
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
