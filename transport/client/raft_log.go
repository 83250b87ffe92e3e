package client

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

// RaftLog reads one page of summaries of the committed Raft log. Only administrators may read it.
// All leaders have the same committed entries, so paging continues across a failover.
func (c *Cluster) RaftLog(ctx context.Context, req *musterv1.RaftLogRequest) (*musterv1.RaftLogResponse, error) {
	return do(ctx, c.client, call{op: "read the Raft log", read: true}, rpc(newCluster, clusterService.RaftLog, req))
}
