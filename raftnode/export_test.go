package raftnode

import (
	"context"

	"github.com/hashicorp/raft"
)

// AfterReadIndex registers f. It is called between the read index and the proof of leadership.
func AfterReadIndex(c *Config, f func()) { c.afterReadIndex = f }

// BeforeEvent registers f. It is called before the node waits for a change of its leadership, with
// the published term.
func BeforeEvent(c *Config, f func(*Term)) { c.beforeEvent = f }

// BeforeBootstrap registers f. It is called when all nodes have adopted the cluster; an error ends
// the bootstrap there.
func BeforeBootstrap(c *Config, f func() error) { c.beforeBootstrap = f }

// Raft returns the Raft of a node that has found its cluster.
func (n *Node) Raft() *raft.Raft { return n.raft.Load().Raft }

// Transport returns the transport of the node's Raft.
func (n *Node) Transport() raft.Transport { return n.raft.Load().transport }

// TermOf returns a Term with that number that has not ended.
func (n *Node) TermOf(number uint64) *Term { return newTerm(n, number) }

// ApplyRaw hands an encoded entry to Raft.
func (n *Node) ApplyRaw(data []byte) error { return n.raft.Load().Apply(data, 0).Error() }

// Fence returns the state of the node's fence.
func (n *Node) Fence() (closed, mayLead bool) { return n.fence.Closed(), n.fence.MayLead() }

// Stand starts an election, as the failover does.
func (n *Node) Stand(ctx context.Context) error { return n.raft.Load().transport.StandForElection(ctx) }

// SetVote promotes or demotes a server as the autopilot does, but regardless of its health.
func (n *Node) SetVote(ctx context.Context, id string, votes bool) error {
	s := step{demote, id}
	if votes {
		s.verb = reinstate
	}
	return n.reconfigure(ctx, func(c *reconfiguration) error { return c.take(ctx, s) })
}

// TrailingBytes limits the entries that a snapshot leaves in the log.
const TrailingBytes = trailingBytes
