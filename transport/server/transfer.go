package server

import (
	"context"
	"errors"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

const (
	// transferTimeout bounds a transfer of leadership. After it the old leader continues to lead.
	transferTimeout = 5 * time.Second
	// successorTimeout is how long the old leader waits to learn the name of the new one for the
	// response.
	successorTimeout = time.Second
)

// TransferLeader has no request id, since it is no entry of the log.
func (v *clusterService) TransferLeader(ctx context.Context, q *musterv1.TransferLeaderRequest) (*musterv1.TransferLeaderResponse, error) {
	node := v.s.cfg.Node
	if _, _, leads := v.s.cfg.System.Serving(); !leads {
		return nil, errNotLeading
	}
	if q.GetNode() != "" {
		if err := v.knows(q.GetNode()); err != nil {
			return nil, err
		}
	}
	status, _, _ := node.Status()
	self := status.GetName()
	if q.GetNode() == self {
		return &musterv1.TransferLeaderResponse{From: self, To: self}, nil
	}
	if len(node.Peers()) == 1 {
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "node %s is the only node: "+
			"there is no other node to transfer leadership to", self)
	}
	limited, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	switch err := node.TransferLeadership(limited, q.GetNode()); {
	case errors.Is(err, ErrNotLeader) && q.GetNode() == "":
		// This node no longer leads, as was asked. A transfer by the next leader might undo that.
	case errors.Is(err, ErrNotLeader):
		return nil, errNotLeading
	case err != nil:
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "node %s is still the leader: %v", self, err)
	}
	return &musterv1.TransferLeaderResponse{From: self, To: v.successor(ctx, self)}, nil
}

// knows returns an error if no node has that name.
func (v *clusterService) knows(name string) error {
	if !slices.ContainsFunc(v.s.cfg.Node.Peers(), func(p *musterv1.NodeStatus) bool { return p.GetName() == name }) {
		return unknownNode(name)
	}
	return nil
}

func unknownNode(name string) error {
	return rpcstatus.New(musterv1.Reason_REASON_NOT_FOUND, "no node is called %q: see `muster status` for their names", name)
}

// successor returns the name of the next leader; empty if it does not become known in time.
func (v *clusterService) successor(ctx context.Context, old string) (name string) {
	ctx, cancel := context.WithTimeout(ctx, successorTimeout)
	defer cancel()
	poll(ctx, func() bool {
		if hint := v.s.cfg.Node.Leader(); hint != nil && hint.GetNode() != old {
			name = hint.GetNode()
		}
		return name != ""
	})
	return name
}
