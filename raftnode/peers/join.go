package peers

import (
	"context"
	"fmt"
	"net"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// Discover learns the addresses of a cluster from the node at an address, and returns the name of
// the leader, which is empty if that node knows none.
func (n *Network) Discover(ctx context.Context, address string) (leader string, err error) {
	c, w, err := greet(ctx, n.cfg.Dial, address, n.hello(musterv1.PeerHello_PURPOSE_PROBE, ""))
	if err != nil {
		return "", err
	}
	n.learn(w)
	return w.GetLeader(), c.Close()
}

// Join asks the leader to add this server without a vote, and returns the id of the cluster.
func (n *Network) Join(ctx context.Context, leader string) (clusterID string, err error) {
	c, w, err := n.call(ctx, leader, n.hello(musterv1.PeerHello_PURPOSE_JOIN, ""))
	if err != nil {
		return "", err
	}
	return w.GetClusterId(), c.Close()
}

// admit adds the caller to the configuration, if this node reaches it at the address that it gives.
func (n *Network) admit(hello *musterv1.PeerHello) error {
	name, server, address := hello.GetName(), hello.GetServerId(), hello.GetAddress()
	if _, _, err := net.SplitHostPort(address); err != nil || len(address) > maxAddress || storage.CheckName(name) != nil || storage.NodeName(server) != name {
		return fmt.Errorf("server %.80q of node %.80q at %.80q is invalid", server, name, address)
	}
	ctx, cancel := context.WithTimeout(n.ctx, greetingTimeout*3/4) // the caller must get the answer
	defer cancel()
	c, w, err := greet(ctx, n.cfg.Dial, address, n.hello(musterv1.PeerHello_PURPOSE_PROBE, ""))
	if err == nil {
		if err = c.Close(); w.GetServerId() != server {
			err = fmt.Errorf("server %.80s answers there", w.GetServerId())
		}
	}
	if err != nil {
		return fmt.Errorf("the leader cannot reach this node at %s: %w; correct --listen or --advertise", address, err)
	}
	return n.cfg.Admit(ctx, server, func() { n.addresses.set(name, address, latest, confirmed) })
}
