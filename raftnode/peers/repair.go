package peers

import (
	"context"
	"errors"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// files returns the condition of this node's data directory.
func (n *Network) files() musterv1.PeerWelcome_Files {
	damage, _ := n.cfg.Storage.Damaged()
	switch id := n.cfg.Storage.Identity(); {
	case damage != nil:
		return musterv1.PeerWelcome_FILES_DAMAGED
	case id.Doubt != nil:
		return musterv1.PeerWelcome_FILES_IN_DOUBT
	case id.Repair.Replaces != "":
		return musterv1.PeerWelcome_FILES_SET_ASIDE
	}
	return musterv1.PeerWelcome_FILES_SOUND
}

// RequestRepair asks the leader whether this server may set its damaged files aside. With the id of
// a server that has done so, it asks to replace that server instead. A refusal is an error.
func (n *Network) RequestRepair(ctx context.Context, leader, replaces string) error {
	hello := n.hello(musterv1.PeerHello_PURPOSE_REPAIR, "")
	hello.Replaces = replaces
	c, _, err := n.call(ctx, leader, hello)
	if err != nil {
		return err
	}
	return c.Close()
}

func (n *Network) answerRepair(hello *musterv1.PeerHello) error {
	server, replaces := hello.GetServerId(), hello.GetReplaces()
	switch {
	case n.cfg.Repair == nil:
		return errors.New("this node does not repair others")
	case hello.GetClusterId() != n.cfg.Storage.Identity().ClusterID:
		return errors.New("the caller belongs to another cluster")
	case replaces != "" && storage.NodeName(replaces) != storage.NodeName(server):
		return errors.New("a server can only replace one of the same node")
	}
	if node := storage.NodeName(server); replaces != "" && n.Address(node) == "" { // It was removed, and may have to rejoin.
		n.addresses.set(node, hello.GetAddress(), latest)
	}
	ctx, cancel := context.WithTimeout(n.ctx, greetingTimeout*3/4) // the caller must get the answer
	defer cancel()
	return n.cfg.Repair(ctx, server, replaces)
}
