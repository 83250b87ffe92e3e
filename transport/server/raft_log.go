package server

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

// logReader is a Node that can show its log. The interface Node is released, so it cannot grow.
type logReader interface {
	// RaftLog returns a page of the entries that this node has applied.
	RaftLog(*musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error)
}

// RaftLog is a linearizable read: it can reach every entry that was committed before the call.
func (v *clusterService) RaftLog(ctx context.Context, q *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
	node, ok := v.s.cfg.Node.(logReader)
	if !ok {
		return v.UnimplementedClusterServiceServer.RaftLog(ctx, q)
	}
	if _, _, err := v.s.beginRead(ctx, q); err != nil {
		return nil, err
	}
	page, err := node.RaftLog(q)
	if err != nil {
		return nil, statusOf(err)
	}
	return page, nil
}
