package client

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// Cluster has the calls of operators. Each call is retried on one server after another until it is
// answered, refused for good, or its context ends, so give each context a deadline. Calls do not
// change their requests. They fill in Meta unless the caller has. Errors are of type *Error.
type Cluster struct {
	client *Client
}

type (
	systemService  = musterv1grpc.SystemServiceClient
	clusterService = musterv1grpc.ClusterServiceClient
	memberService  = musterv1grpc.MemberServiceClient
)

var (
	newSystem  = musterv1grpc.NewSystemServiceClient
	newCluster = musterv1grpc.NewClusterServiceClient
	newMembers = musterv1grpc.NewMemberServiceClient
)

// write sends a request that changes the state. meta is its field, which write fills in.
func write[A any](ctx context.Context, c *Cluster, op string, meta **musterv1.RequestMeta, send attempt[A]) (A, error) {
	filled, err := c.newMeta(ctx, op, *meta)
	if err != nil {
		var none A
		return none, err
	}
	*meta = filled
	return do(ctx, c.client, call{op: op, issued: &filled.Issued}, send)
}

// newMeta returns the request's id and issue number. Fields that the caller has set are kept.
//
// Servers use the issue number to tell a new request from an old one whose id they have forgotten.
// A client that has seen no number yet therefore reads one first. It is an error only if the
// context ends meanwhile.
func (c *Cluster) newMeta(ctx context.Context, op string, given *musterv1.RequestMeta) (*musterv1.RequestMeta, error) {
	meta := &musterv1.RequestMeta{Id: given.GetId(), Issued: given.GetIssued()}
	if len(meta.Id) == 0 {
		meta.Id = newID()
	}
	if meta.Issued != 0 {
		return meta, nil
	}
	if c.client.Number() == 0 {
		_, err := c.View(ctx, &musterv1.ViewRequest{Worlds: []string{"_"}, PageSize: 1}) // any name avoids a listing
		if failed := new(Error); errors.As(err, &failed) && (ctx.Err() != nil || errors.Is(err, ErrClosed)) {
			failed.Op = op
			return nil, failed
		}
	}
	meta.Issued = c.client.issueNumber()
	return meta, nil
}

// issueNumber returns the number for a new request: at least 1, because 0 means that there is none.
func (c *Client) issueNumber() uint64 { return max(c.Number(), 1) }

// UpsertWorld creates a world, or confirms that the existing one has the requested form.
func (c *Cluster) UpsertWorld(ctx context.Context, req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "create or change world", &req.Meta, rpc(newSystem, systemService.UpsertWorld, req))
}

// RunAgain creates the next generation of an ended world as the last one was.
func (c *Cluster) RunAgain(ctx context.Context, world string) (*musterv1.UpsertWorldResponse, error) {
	req := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: world}, Again: true}
	return write(ctx, c, "run again", &req.Meta, rpc(newSystem, systemService.UpsertWorld, req))
}

// Stop starts to stop worlds or the whole system. It does not wait for the end: see WaitStop.
func (c *Cluster) Stop(ctx context.Context, req *musterv1.StopRequest) (*musterv1.StopResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "stop", &req.Meta, rpc(newSystem, systemService.Stop, req))
}

// Restart orders hosts to restart ranks as new incarnations. It does not wait for them.
func (c *Cluster) Restart(ctx context.Context, req *musterv1.RestartRequest) (*musterv1.RestartResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "restart", &req.Meta, rpc(newSystem, systemService.Restart, req))
}

// DeleteWorld deletes all generations of an ended world before their retention is over.
func (c *Cluster) DeleteWorld(ctx context.Context, req *musterv1.DeleteWorldRequest) (*musterv1.DeleteWorldResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "delete world", &req.Meta, rpc(newSystem, systemService.DeleteWorld, req))
}

// Start restarts a stopped system. It draws an execution id if the request has none.
func (c *Cluster) Start(ctx context.Context, req *musterv1.StartRequest) (*musterv1.StartResponse, error) {
	req = proto.CloneOf(req)
	if req.ExecutionId == "" {
		req.ExecutionId = hex.EncodeToString(newID()[:8])
	}
	return write(ctx, c, "start", &req.Meta, rpc(newSystem, systemService.Start, req))
}

// Signal sends a signal to programs that hosts run. It is not repeated if it may have arrived.
func (c *Cluster) Signal(ctx context.Context, req *musterv1.SignalRequest) (*musterv1.SignalResponse, error) {
	return do(ctx, c.client, call{op: "signal", once: true, unlimited: true}, rpc(newSystem, systemService.Signal, req))
}

// Set changes all given settings of the cluster, or none. Existing members keep their timeouts.
func (c *Cluster) Set(ctx context.Context, req *musterv1.SetRequest) (*musterv1.SetResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "set", &req.Meta, rpc(newCluster, clusterService.Set, req))
}

// ReleaseAlarm ends the suspension of expiries that follows the silence of many hosts at once.
// Members that are still silent expire.
func (c *Cluster) ReleaseAlarm(ctx context.Context, req *musterv1.ReleaseAlarmRequest) (*musterv1.ReleaseAlarmResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "release alarm", &req.Meta, rpc(newCluster, clusterService.ReleaseAlarm, req))
}

// ScheduleHost cordons, drains, opens or removes a host. A drain moves the worlds that have asked
// for restarts. It lets the others run to their end, unless StopAll is set, or ByNs plans to stop
// them later. The call does not wait for any of them: see WaitStop and Hosts. The token of a host
// may drain that host. With Hosts, the call changes either all of those hosts or none.
func (c *Cluster) ScheduleHost(ctx context.Context, req *musterv1.ScheduleHostRequest) (*musterv1.ScheduleHostResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "schedule host", &req.Meta, rpc(newSystem, systemService.ScheduleHost, req))
}

// Hosts reads all hosts, or those that the request names.
func (c *Cluster) Hosts(ctx context.Context, req *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	req = proto.CloneOf(req)
	var all *musterv1.HostsResponse
	for {
		page, err := do(ctx, c.client, call{op: "hosts", read: true}, rpc(newSystem, systemService.Hosts, req))
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = page
		} else {
			all.Hosts = append(all.Hosts, page.GetHosts()...)
		}
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			all.NextPageToken = ""
			return all, nil
		}
	}
}

// View reads one page of the state.
func (c *Cluster) View(ctx context.Context, req *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	return do(ctx, c.client, call{op: "view", read: true}, rpc(newSystem, systemService.View, req))
}

// Ranks reads one page of the states of a world's ranks. Without machines, a page has at least
// 150,000 ranks.
func (c *Cluster) Ranks(ctx context.Context, req *musterv1.RanksRequest) (*musterv1.RanksResponse, error) {
	return do(ctx, c.client, call{op: "ranks", read: true}, rpc(newSystem, systemService.Ranks, req))
}

// largestPage is the greatest number of procs that a server puts on a page.
const largestPage = 10000

// ViewAll reads all pages and returns them as one. Number and clock are those of the first page.
// Later pages may be newer: a watch from that number returns what has changed.
func (c *Cluster) ViewAll(ctx context.Context, req *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	if req = proto.CloneOf(req); req.GetPageSize() == 0 {
		req.PageSize = largestPage
	}
	var all *musterv1.ViewResponse
	for page, err := range c.pages(ctx, req) {
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = page
			continue
		}
		for _, world := range page.GetWorlds() {
			last := len(all.Worlds) - 1
			switch {
			case last < 0 || all.Worlds[last].GetGeneration() != world.GetGeneration():
				all.Worlds = append(all.Worlds, world)
			case hasEnded(world) && !hasEnded(all.Worlds[last]): // its ranks begin again
				all.Worlds[last] = world
			default:
				all.Worlds[last].Procs = append(all.Worlds[last].Procs, world.GetProcs()...)
			}
		}
	}
	all.NextPageToken = ""
	return all, nil
}

// pages reads one page after another, up to the last one or an error.
func (c *Cluster) pages(ctx context.Context, req *musterv1.ViewRequest) iter.Seq2[*musterv1.ViewResponse, error] {
	return func(yield func(*musterv1.ViewResponse, error) bool) {
		for next := proto.CloneOf(req); ; {
			page, err := c.View(ctx, next)
			if !yield(page, err) || err != nil || page.GetNextPageToken() == "" {
				return
			}
			next.PageToken = page.GetNextPageToken()
		}
	}
}

// Address returns the address of a rank, "scheme:rest". It waits until the rank has joined with an
// address and is alive, or ctx ends.
func (c *Cluster) Address(ctx context.Context, world string, rank uint32) (string, error) {
	pause := delay{first: 50 * time.Millisecond, longest: 500 * time.Millisecond}
	for {
		proc, err := c.worker(ctx, world, rank)
		if err != nil {
			return "", fmt.Errorf("address of %s[%d]: %w", world, rank, err)
		}
		if proc.GetHealth() == musterv1.Health_HEALTH_ALIVE && proc.GetAddress() != "" {
			return proc.GetAddress(), nil
		}
		if pause.wait(ctx) != nil {
			return "", fmt.Errorf("address of %s[%d]: it has not joined with an address: %w", world, rank, contextError(ctx))
		}
	}
}

// worker returns a worker of a world, or nil if the rank has not joined.
func (c *Cluster) worker(ctx context.Context, world string, rank uint32) (*musterv1.ProcView, error) {
	for page, err := range c.pages(ctx, &musterv1.ViewRequest{Worlds: []string{world}}) {
		if err != nil {
			return nil, err
		}
		proc := firstProcFrom(page, rank)
		if proc == nil {
			continue
		}
		if proc.GetProc().GetRank() > rank { // they are in order, so no later page has it
			return nil, nil
		}
		return proc, nil
	}
	return nil, nil
}

// firstProcFrom returns the first member of a page that has at least this rank, or nil.
func firstProcFrom(page *musterv1.ViewResponse, rank uint32) *musterv1.ProcView {
	for _, w := range page.GetWorlds() {
		for _, proc := range w.GetProcs() {
			if proc.GetProc().GetRank() >= rank {
				return proc
			}
		}
	}
	return nil
}

// WorldSupervision returns the members of a world that are not healthy.
func (c *Cluster) WorldSupervision(ctx context.Context, req *musterv1.WorldSupervisionRequest) (*musterv1.WorldSupervisionResponse, error) {
	return do(ctx, c.client, call{op: "world supervision", read: true}, rpc(newSystem, systemService.WorldSupervision, req))
}

// Explain returns why a world, or one member of it, is in its present state, and what happens next.
func (c *Cluster) Explain(ctx context.Context, req *musterv1.ExplainRequest) (*musterv1.ExplainResponse, error) {
	return do(ctx, c.client, call{op: "explain", read: true}, rpc(newSystem, systemService.Explain, req))
}

// History returns the remembered events of a world, over all its generations.
func (c *Cluster) History(ctx context.Context, req *musterv1.HistoryRequest) (*musterv1.HistoryResponse, error) {
	return do(ctx, c.client, call{op: "history", read: true}, rpc(newSystem, systemService.History, req))
}

// ViewStop reads a stop operation with all its targets. They are read page by page: Done is that of
// the first page, and later pages may be newer.
func (c *Cluster) ViewStop(ctx context.Context, operation uint64) (*musterv1.ViewStopResponse, error) {
	var all *musterv1.ViewStopResponse
	for {
		req := &musterv1.ViewStopRequest{Operation: operation, Skip: uint32(len(all.GetTargets()))}
		page, err := do(ctx, c.client, call{op: "view stop", read: true}, rpc(newSystem, systemService.ViewStop, req))
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = page
		} else {
			all.Targets = append(all.Targets, page.GetTargets()...)
		}
		if len(page.GetTargets()) == 0 || len(all.GetTargets()) >= int(page.GetTotal()) {
			return all, nil
		}
	}
}

// Status returns the state of the servers. Any server answers, with or without a leader.
func (c *Cluster) Status(ctx context.Context, req *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	status, err := do(ctx, c.client, call{op: "status", read: true}, rpc(newCluster, clusterService.Status, req))
	if err != nil {
		return nil, err
	}
	c.client.follow(status.GetLeader())
	c.client.observeNumber(status.GetState().GetNumber())
	return status, nil
}

var errNoLeader = errors.New("no server knows of a leader")

// FindLeader queries the servers for the leader until one is known or ctx ends.
func (c *Cluster) FindLeader(ctx context.Context) (*musterv1.LeaderHint, error) {
	ctx, cancel := c.client.untilClosed(ctx)
	defer cancel()
	pause := delay{first: firstPause, longest: longestPause}
	for rounds := 1; ; rounds++ {
		if leader, _ := c.client.findLeader(ctx, anyLeader); leader != nil {
			return leader, nil
		}
		if err := c.client.servers.rejection(); err != nil {
			return nil, &Error{Op: "find leader", causes: []error{err}}
		}
		if pause.wait(ctx) != nil {
			return nil, &Error{Op: "find leader", Attempts: rounds, causes: []error{errNoLeader, contextError(ctx)}}
		}
	}
}

// RejoinNode adds a server with an empty data directory to the cluster again. The request has no
// id, so it is not repeated if its outcome is unknown. Status shows the outcome.
func (c *Cluster) RejoinNode(ctx context.Context, req *musterv1.RejoinNodeRequest) (*musterv1.RejoinNodeResponse, error) {
	return do(ctx, c.client, call{op: "rejoin node", once: true, unlimited: true}, rpc(newCluster, clusterService.RejoinNode, req))
}

// TransferLeader transfers leadership to the requested node, or to any other node. The request has
// no id, so it is not repeated if its outcome is unknown. FindLeader shows the outcome.
func (c *Cluster) TransferLeader(ctx context.Context, req *musterv1.TransferLeaderRequest) (*musterv1.TransferLeaderResponse, error) {
	return do(ctx, c.client, call{op: "transfer leader", once: true, unlimited: true}, rpc(newCluster, clusterService.TransferLeader, req))
}

// RemoveNode removes or replaces a server. It continues with the next leader if there is a change.
func (c *Cluster) RemoveNode(ctx context.Context, req *musterv1.RemoveNodeRequest) (*musterv1.RemoveNodeResponse, error) {
	return do(ctx, c.client, call{op: "remove node", unlimited: true}, rpc(newCluster, clusterService.RemoveNode, req))
}
