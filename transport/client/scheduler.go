package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Queue reads all worlds that wait for hosts, in their order. They are read page by page, so a
// world that moves meanwhile can be missing or appear twice.
func (c *Cluster) Queue(ctx context.Context, req *musterv1.QueueRequest) (*musterv1.QueueResponse, error) {
	req = proto.CloneOf(req)
	var all *musterv1.QueueResponse
	for {
		page, err := do(ctx, c.client, call{op: "queue", read: true}, rpc(newSystem, systemService.Queue, req))
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = page
		} else {
			all.Worlds = append(all.Worlds, page.GetWorlds()...)
		}
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			all.NextPageToken = ""
			return all, nil
		}
	}
}

// Usage returns what teams and their users have held over time.
func (c *Cluster) Usage(ctx context.Context, req *musterv1.UsageRequest) (*musterv1.UsageResponse, error) {
	return do(ctx, c.client, call{op: "usage", read: true}, rpc(newSystem, systemService.Usage, req))
}

// Teams returns the limits of teams, and what they hold now.
func (c *Cluster) Teams(ctx context.Context, req *musterv1.TeamsRequest) (*musterv1.TeamsResponse, error) {
	return do(ctx, c.client, call{op: "teams", read: true}, rpc(newSystem, systemService.Teams, req))
}

// SetTeam changes the limits of a team.
func (c *Cluster) SetTeam(ctx context.Context, req *musterv1.SetTeamRequest) (*musterv1.SetTeamResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "set team", &req.Meta, rpc(newSystem, systemService.SetTeam, req))
}

// SetTimeLimit changes the time limit of a world, without a restart.
func (c *Cluster) SetTimeLimit(ctx context.Context, req *musterv1.SetTimeLimitRequest) (*musterv1.SetTimeLimitResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "set time limit", &req.Meta, rpc(newSystem, systemService.SetTimeLimit, req))
}

// SetPriority changes the priority of a world, or of a job as a whole, without a restart.
func (c *Cluster) SetPriority(ctx context.Context, req *musterv1.SetPriorityRequest) (*musterv1.SetPriorityResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "set priority", &req.Meta, rpc(newSystem, systemService.SetPriority, req))
}
