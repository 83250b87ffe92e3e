package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Defer holds or releases a job or some of its tasks, changes their begin time, or removes the
// dependencies of the job.
func (c *Cluster) Defer(ctx context.Context, req *musterv1.DeferRequest) (*musterv1.DeferResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "hold, release or delay", &req.Meta, rpc(newSystem, systemService.Defer, req))
}
