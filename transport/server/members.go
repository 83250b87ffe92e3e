package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Errors of a Node's changes of members.
var (
	// ErrNotLeader: the next leader continues the change.
	ErrNotLeader = errors.New("not the leader")
	// ErrUnknownNode: no node has that name.
	ErrUnknownNode = errors.New("unknown node")
)

func (v *clusterService) RemoveNode(ctx context.Context, q *musterv1.RemoveNodeRequest) (*musterv1.RemoveNodeResponse, error) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)*19/20) // so that the caller learns what it waited for
	defer cancel()
	switch err := v.s.cfg.Node.Remove(ctx, q.GetServerId(), q.GetSuccessor()); {
	case errors.Is(err, ErrNotLeader):
		return nil, errNotLeading
	case err != nil:
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%v", err)
	}
	return &musterv1.RemoveNodeResponse{Members: v.s.cfg.Node.Members()}, nil
}

// markLateNodes reports nodes that lack an entry which is due. Such a node has a leader and takes
// itself for ready, but writes would wait for it if another voter failed.
func markLateNodes(r *musterv1.StatusResponse, due uint64, withAlarms bool) {
	for _, n := range r.Nodes {
		if !n.GetReady() || n.GetAppliedIndex() >= due {
			continue
		}
		const problem = "it does not keep up with the leader, so the cluster cannot rely on it; if this lasts, check its network and its disk"
		n.Ready, n.Problem = false, cmp.Or(n.Problem, problem)
		if withAlarms {
			r.Alarms = append(r.Alarms, NewAlarms("node", n.GetName(), "node "+n.GetName()+": "+problem)...)
		}
	}
}

// describeMembers completes the members of a status with the reports of their nodes.
func describeMembers(r *musterv1.StatusResponse) {
	var committed uint64
	for _, n := range r.Nodes {
		if n.GetName() == r.Leader.GetNode() {
			committed = n.GetCommitIndex()
		}
	}
	voters, ready := 0, 0
	for _, m := range r.Members {
		var n *musterv1.NodeStatus
		if i := slices.IndexFunc(r.Nodes, func(n *musterv1.NodeStatus) bool { return n.GetServerId() == m.ServerId }); i >= 0 {
			n = r.Nodes[i]
		}
		if m.Role, m.Version = n.GetRole(), n.GetVersion(); m.Role != musterv1.NodeStatus_NODE_ROLE_UNSPECIFIED {
			m.Lag = committed - min(committed, n.GetAppliedIndex())
		}
		if m.Voter {
			voters++
		}
		if m.Voter && n.GetReady() {
			ready++
		}
	}
	r.FailureTolerance = uint32(max(0, ready-voters/2-1))
}

// listServers sends the addresses of all nodes to a caller that has asked with another list.
func (s *Server) listServers(ctx context.Context) {
	known := metadata.ValueFromIncomingContext(ctx, rpcstatus.ServersKey)
	list, current := s.cfg.Node.ServerList()
	if len(known) == 0 || known[0] == list || list == "" {
		return
	}
	key := rpcstatus.ServersKey
	if !current {
		key = rpcstatus.FormerServersKey
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(key, list))
}
