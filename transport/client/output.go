package client

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

// Logs reads a page of the output of ranks. Repeat it with the cursor of the response while that
// has more or, to follow the output, until it has ended.
func (c *Cluster) Logs(ctx context.Context, req *musterv1.LogsRequest) (*musterv1.LogsResponse, error) {
	return do(ctx, c.client, call{op: "logs", read: true, slow: true}, rpc(newSystem, systemService.Logs, req))
}

// Dump reads the stacks and open files of programs that hosts run.
func (c *Cluster) Dump(ctx context.Context, req *musterv1.DumpRequest) (*musterv1.DumpResponse, error) {
	return do(ctx, c.client, call{op: "dump", read: true, slow: true}, rpc(newSystem, systemService.Dump, req))
}

// Stats reads from hosts how fast the ranks of a world were over time, and what they used.
func (c *Cluster) Stats(ctx context.Context, req *musterv1.StatsRequest) (*musterv1.StatsResponse, error) {
	return do(ctx, c.client, call{op: "stats", read: true, slow: true}, rpc(newSystem, systemService.Stats, req))
}
