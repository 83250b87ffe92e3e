package raftnode_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode/raftnodetest"
)

// The follower reads the snapshot on Raft's main loop, and the third server needs its vote.
func TestStall_LeaderHangsDuringSnapshot(t *testing.T) {
	inCluster(t, compacting, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		behind, third := others[0], others[1]
		c.Kill(behind.Name)
		fill(t, c, leader.Node.Status().LastIndex)
		settle()
		var sender atomic.Pointer[string]
		c.Network.SetStalls(func(from, _ string, data []byte) (int, time.Duration) {
			isState := len(data) > 32<<10
			if isState && sender.CompareAndSwap(nil, &from) {
				return len(data) / 2, time.Hour
			}
			return 0, 0
		})
		c.Restart(behind.Name)
		c.Eventually("half a snapshot", func() bool { return sender.Load() != nil })
		time.Sleep(ms) // virtual: that half arrives

		thaw := c.Network.ImpairBoth(raftnodetest.Fault{From: *sender.Load(), Paused: true})
		time.Sleep(callTimeout + 2*time.Second) // virtual
		require.True(t, leads(third))
		write(t, c, "meanwhile")
		thaw()
		c.RequireConverged()
	})
}
