package server

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

const peerStatusTimeout = 700 * time.Millisecond

type clusterService struct {
	musterv1grpc.UnimplementedClusterServiceServer
	s *Server
}

func (v *clusterService) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	node := v.s.cfg.Node
	answer := &musterv1.FindLeaderResponse{Leader: node.Leader(), MachineVersion: v.s.rules(), IsLeaderless: node.IsLeaderless()}
	v.s.local(func(st *fsm.State) { answer.OriginalClusterId = st.OriginalClusterID() })
	return answer, nil
}

// Status omits what the caller may not see: the alarms of nodes can name any world or caller, and
// the URL for events may be secret.
func (v *clusterService) Status(ctx context.Context, q *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	rights, refusal := v.s.authorize(ctx, q)
	if refusal != nil {
		return nil, rpcstatus.Error(refusal)
	}
	isNode := callerOf(ctx).GetKind() == musterv1.Caller_KIND_NODE
	resp := v.status(ctx, q, rights.SeesAll() || isNode)
	if !rights.IsAdmin() && !isNode {
		resp.Alarms = slices.DeleteFunc(resp.Alarms, func(a *musterv1.Alarm) bool { return a.Kind == throttledKind })
	}
	resp.Caller = fsm.CallerName(callerOf(ctx))
	if settings := resp.State.GetSettings(); settings.GetNotify() != "" && !rights.IsAdmin() && !isNode {
		resp.State.Settings = proto.CloneOf(settings)
		resp.State.Settings.Notify = fsm.HiddenURL
	}
	if rights.IsAdmin() && !q.GetLocal() {
		resp.Alarms = append(resp.Alarms, v.s.rotation.Date(NewAlarms("rotation", "", (&accessService{s: v.s}).rotationAlarm(ctx)...))...)
	}
	return resp, nil
}

// status combines the reports of all nodes, unless only this node is asked for. The summary of the
// state is the leader's if it responds.
func (v *clusterService) status(
	ctx context.Context, q *musterv1.StatusRequest, withAlarms bool,
) *musterv1.StatusResponse {
	node := v.s.cfg.Node
	due := node.DueIndex() // before the reports, which may take seconds
	self, state, alarms := node.Status()
	alarms = append(alarms, v.s.throttledAlarms()...)
	if !withAlarms {
		alarms = nil
	}
	resp := &musterv1.StatusResponse{
		ClusterId: node.ClusterID(),
		Leader:    node.Leader(),
		State:     state,
		Alarms:    alarms,
		Nodes:     []*musterv1.NodeStatus{self},
		Members:   node.Members(),
	}
	if q.GetLocal() {
		return resp
	}
	others := v.s.peerStatuses(ctx)
	hasLeader := reportsItselfLeader(resp)
	resp.Nodes = resp.Nodes[:0]
	for _, p := range node.Peers() {
		other := others[p.GetName()]
		switch {
		case p.GetName() == self.GetName():
			resp.Nodes = append(resp.Nodes, self)
		case other == nil:
			addUnreachable(resp, p)
		default:
			addPeerStatus(resp, other, withAlarms)
			if reportsItselfLeader(other) {
				hasLeader = true
				resp.State, resp.Members = other.State, other.Members
			}
		}
	}
	if !hasLeader {
		resp.Alarms = append(resp.Alarms, NewAlarms("no-leader", "",
			"no leader: writes and expiries are suspended until a majority of nodes is connected; processes keep running")...)
	}
	markLateNodes(resp, due, withAlarms)
	describeMembers(resp)
	resp.Alarms = distinct(v.s.alarms.Date(resp.Alarms))
	return resp
}

// addUnreachable adds a node that has not answered, and an alarm for it.
func addUnreachable(resp *musterv1.StatusResponse, p *musterv1.NodeStatus) {
	p.Problem = "does not answer"
	resp.Nodes = append(resp.Nodes, p)
	text := "node " + p.GetName() + " at " + p.GetAddress() + " does not answer"
	resp.Alarms = append(resp.Alarms, NewAlarms("unreachable", p.GetName(), text)...)
}

// addPeerStatus adds the report of another node, and keeps the newer of the two leaders.
func addPeerStatus(resp, other *musterv1.StatusResponse, withAlarms bool) {
	resp.Nodes = append(resp.Nodes, other.Nodes...)
	if withAlarms {
		resp.Alarms = append(resp.Alarms, other.Alarms...)
	}
	if resp.Leader == nil || older(resp.Leader, other.Leader) {
		resp.Leader = other.Leader
	}
}

// reportsItselfLeader reports whether a node's own status names it as the leader.
func reportsItselfLeader(r *musterv1.StatusResponse) bool {
	return len(r.Nodes) > 0 && r.Leader.GetNode() == r.Nodes[0].GetName()
}

func older(a, b *musterv1.LeaderHint) bool {
	return a.GetEpoch() < b.GetEpoch() || a.GetEpoch() == b.GetEpoch() && a.GetRaftTerm() < b.GetRaftTerm()
}

// peerStatuses returns the status of each other node, if a node of that name and of this cluster
// responds at its address.
func (s *Server) peerStatuses(ctx context.Context) map[string]*musterv1.StatusResponse {
	statuses := queryPeers(ctx, s, func(ctx context.Context, conn *grpc.ClientConn) (*musterv1.StatusResponse, error) {
		return musterv1grpc.NewClusterServiceClient(conn).Status(ctx, &musterv1.StatusRequest{Local: true})
	})
	own := s.cfg.Node.ClusterID()
	maps.DeleteFunc(statuses, func(name string, r *musterv1.StatusResponse) bool {
		return len(r.Nodes) == 0 || r.Nodes[0].GetName() != name || own != "" && r.ClusterId != "" && r.ClusterId != own
	})
	return statuses
}

func (v *clusterService) Set(ctx context.Context, q *musterv1.SetRequest) (*musterv1.SetResponse, error) {
	if err := v.s.checkClusterReceiver(ctx, q); err != nil {
		return nil, err
	}
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Set{Set: q}}, (*musterv1.Outcome).GetSet)
}

func (v *clusterService) ReleaseAlarm(ctx context.Context, q *musterv1.ReleaseAlarmRequest) (*musterv1.ReleaseAlarmResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_ReleaseAlarm{ReleaseAlarm: q}}, (*musterv1.Outcome).GetReleaseAlarm)
}

// RegisterNode stores what a node reports of itself. In an open cluster any client can call it, and
// the rules depend on the registered versions, so the leader queries the node and only stores a
// report that the node confirms.
func (v *clusterService) RegisterNode(ctx context.Context, q *musterv1.RegisterNodeRequest) (*musterv1.RegisterNodeResponse, error) {
	if _, _, leads := v.s.cfg.System.Serving(); !leads {
		return nil, errNotLeading
	}
	n := q.GetNode()
	peers := v.s.cfg.Node.Peers()
	at := slices.IndexFunc(peers, func(p *musterv1.NodeStatus) bool {
		return p.GetServerId() == n.GetServerId() && p.GetName() == n.GetName()
	})
	if at < 0 {
		return nil, form.Invalid("node.server_id", "%.80q of node %.80q is not in the configuration", n.GetServerId(), n.GetName())
	}
	actual, _, _ := v.s.cfg.Node.Status()
	if actual.GetName() != n.GetName() {
		r := v.s.peerStatuses(ctx)[n.GetName()]
		if r == nil {
			return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "node %s does not answer at %s, so it cannot be registered: retry when it does",
				n.GetName(), peers[at].GetAddress())
		}
		actual = r.Nodes[0]
	}
	confirmed := &musterv1.NodeRecord{
		ServerId: actual.GetServerId(), Name: actual.GetName(), Address: actual.GetAddress(), Version: actual.GetVersion(), MachineVersion: actual.GetMachineVersion(),
	}
	if !proto.Equal(n, confirmed) {
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "node %s reports different values: "+
			"only the node itself can register", n.GetName())
	}
	out, err := v.s.cfg.System.Register(ctx, confirmed)
	return result(out, err, func(*musterv1.Outcome) *musterv1.RegisterNodeResponse { return &musterv1.RegisterNodeResponse{} })
}

func (v *clusterService) RejoinNode(ctx context.Context, q *musterv1.RejoinNodeRequest) (*musterv1.RejoinNodeResponse, error) {
	if _, _, leads := v.s.cfg.System.Serving(); !leads {
		return nil, errNotLeading
	}
	removed, added, err := v.s.cfg.Node.Rejoin(ctx, q.GetNode())
	switch {
	case errors.Is(err, ErrUnknownNode):
		return nil, unknownNode(q.GetNode())
	case errors.Is(err, ErrNotLeader):
		return nil, errNotLeading
	case err != nil:
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%v", err)
	}
	return &musterv1.RejoinNodeResponse{RemovedServerId: removed, ServerId: added}, nil
}
