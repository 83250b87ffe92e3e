package raftnode_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// A node detects the loss of its leadership only after it has won another. It still ends the first
// term, and the entries of that term are dropped.
func TestLeadership_LostAndWonUnseen(t *testing.T) {
	var miss atomic.Bool // block before the next event
	var held chan *raftnode.Term
	var resume chan struct{}
	configure := func(rc *raftnode.Config) {
		raftnode.BeforeEvent(rc, func(t *raftnode.Term) {
			if t != nil && t.Context().Err() == nil && miss.CompareAndSwap(true, false) {
				held <- t
				<-resume
			}
		})
	}
	inCluster(t, clusterConfig{Configure: configure}, func(t *testing.T, c *cluster) {
		leader, _ := settled(t, c)
		held, resume = make(chan *raftnode.Term), make(chan struct{})
		miss.Store(true)
		leader.Term().Renew() // causes an event
		old := <-held
		unblock := sync.OnceFunc(func() { close(resume) })
		defer unblock()
		stepDown(t, c, leader)
		trans := dialRaft(t, c, leader, leader)
		defer trans.Close()
		defer trans.CloseStreams()
		s := leader.Node.Status()
		header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(s.ServerID), Addr: []byte("elsewhere")}
		require.NoError(t, trans.TimeoutNow(raft.ServerID(s.ServerID), raft.ServerAddress(leader.Address), &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{}))
		c.Eventually("the node to lead again", func() bool { return leads(leader) && leader.Node.Status().Term > s.Term })
		require.NoError(t, old.Context().Err(), "the node has not noticed")
		_, err := old.Propose(t.Context(), line("of the old term"))
		require.ErrorIs(t, err, raftnode.ErrNotApplied, "an entry of the old term is dropped")
		unblock()
		c.Eventually("another term", func() bool { return leader.Term() != nil && leader.Term().Number() > old.Number() })
		require.ErrorIs(t, context.Cause(old.Context()), raftnode.ErrNotLeader)
		_, err = old.Propose(t.Context(), line("of the old term"))
		require.ErrorIs(t, err, raftnode.ErrNotLeader)
		write(t, c, "after")
		c.RequireConverged()
	})
}
