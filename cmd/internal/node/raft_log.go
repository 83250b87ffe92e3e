package node

import (
	"muster/cmd/internal/raftlog"
	musterv1 "muster/proto/muster/v1"
)

// RaftLog returns a page of the entries that this node has applied, which are all committed.
func (n *Node) RaftLog(q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
	store, _, _ := n.cfg.Storage.Raft()
	applied := n.raft.Status().AppliedIndex
	return raftlog.Log{Store: store, Last: applied, Committed: applied}.Page(q)
}
