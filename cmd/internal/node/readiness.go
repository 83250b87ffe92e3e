package node

import (
	"context"
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/clock"
)

const watchInterval = 100 * time.Millisecond

// watch updates readiness, and registers the node in the state once it is in its cluster.
func (n *Node) watch(ctx context.Context) {
	ready, registered := false, false
	clock.Every(ctx, watchInterval, func() {
		r := n.raft.Status()
		leader := n.Leader()
		n.announceServers(r) // Clients learn of changed members.
		if isReadyNow := r.Serving && leader != nil; isReadyNow != ready {
			ready = isReadyNow
			n.setReady(ready)
		}
		if !registered && ready && r.ServerID != "" {
			if err := n.register(ctx, leader, r.ServerID); err != nil {
				n.log.Debug("not registered yet", "error", err)
			} else {
				registered = true
			}
		}
	})
}

// setReady sets the result of readiness checks over gRPC and HTTP.
func (n *Node) setReady(yes bool) {
	n.ready.Store(yes)
	n.server.SetReady(yes)
}

// register reports name, address and version of this node to the leader.
func (n *Node) register(ctx context.Context, leader *musterv1.LeaderHint, serverID string) error {
	rec := &musterv1.NodeRecord{
		ServerId: serverID, Name: n.cfg.Name, Address: n.cfg.Advertise, Version: n.cfg.Version, MachineVersion: n.cfg.Rules,
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if leader.Node == n.cfg.Name {
		out, err := n.system.Register(ctx, rec)
		if err == nil && out.GetRefusal() != nil {
			err = fmt.Errorf("refused: %s", out.GetRefusal().GetMessage())
		}
		return err
	}
	conn, err := n.connect(leader.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = musterv1grpc.NewClusterServiceClient(conn).RegisterNode(ctx, &musterv1.RegisterNodeRequest{Node: rec})
	return err
}
