package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// Probe asks a node which server it is and how far its log reaches. Every node answers, also one of
// another cluster, but a copy of a server does not count. If no process listens there, the error is
// ECONNREFUSED.
func (n *Network) Probe(ctx context.Context, node string) (*musterv1.PeerWelcome, error) {
	c, w, err := n.call(ctx, node, n.hello(musterv1.PeerHello_PURPOSE_PROBE, ""))
	if err != nil {
		return nil, err
	}
	return w, c.Close()
}

// ProbeLatest is Probe at the likeliest address only. A former one may not even refuse the call.
func (n *Network) ProbeLatest(ctx context.Context, node string) (*musterv1.PeerWelcome, error) {
	c, w, err := greet(ctx, n.cfg.Dial, n.Address(node), n.hello(musterv1.PeerHello_PURPOSE_PROBE, ""))
	if err != nil {
		return nil, err
	}
	return w, c.Close()
}

// Digests returns the latest digests of another server's state from an index on. It keeps the
// connection for the next call, since handshakes would be a fifth of the work of idle servers.
func (n *Network) Digests(ctx context.Context, server string, from uint64) (*musterv1.PeerDigests, error) {
	hello := n.hello(musterv1.PeerHello_PURPOSE_DIGESTS, server)
	hello.DigestsFrom = from
	if kept, ok := n.digestConns.LoadAndDelete(server); ok {
		_, applied := n.cfg.Indexes()
		reuse := func(context.Context, string) (net.Conn, error) { return kept.(*conn), nil }
		if _, w, err := greet(ctx, reuse, server, hello); err == nil {
			n.learn(w)
			n.noteProgress(storage.NodeName(server), w, applied)
			n.recordRefusal(storage.NodeName(server), nil)
			return n.readDigests(server, kept.(*conn))
		}
	}
	c, _, err := n.callMember(ctx, server, hello)
	if err != nil {
		return nil, err
	}
	tracked, err := n.track(c, "", 0)
	if err != nil {
		return nil, err
	}
	return n.readDigests(server, tracked)
}

func (n *Network) readDigests(server string, c *conn) (*musterv1.PeerDigests, error) {
	digests := &musterv1.PeerDigests{}
	_ = c.SetDeadline(time.Now().Add(greetingTimeout))
	if err := readFrame(c, digests); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	_ = c.SetDeadline(time.Time{})
	if _, surplus := n.digestConns.LoadOrStore(server, c); surplus {
		_ = c.Close()
	}
	return digests, nil
}

// Adopt gives an empty server the id of its cluster, and returns when the server has stored it.
func (n *Network) Adopt(ctx context.Context, server, clusterID string) error {
	hello := n.hello(musterv1.PeerHello_PURPOSE_ADOPT, server)
	hello.ClusterId = clusterID
	c, w, err := n.call(ctx, storage.NodeName(server), hello)
	if err != nil {
		return err
	}
	if w.GetClusterId() != clusterID {
		err = fmt.Errorf("node %s has not stored the cluster id", w.GetName())
	}
	return errors.Join(err, c.Close())
}

// dialRaft opens a connection to a server for Raft.
func (n *Network) dialRaft(ctx context.Context, server string) (*conn, error) {
	c, callee, err := n.callMember(ctx, server, n.hello(musterv1.PeerHello_PURPOSE_RAFT, server))
	if err != nil {
		return nil, err
	}
	tracked, err := n.track(c, server, callee.process)
	if err == nil {
		n.makeHolder(callee)
	}
	return tracked, err
}

// hello returns this node's greeting. An empty target means any server of the node that is called.
func (n *Network) hello(p musterv1.PeerHello_Purpose, target string) *musterv1.PeerHello {
	id := n.cfg.Storage.Identity()
	index, term, _ := n.cfg.Storage.LastEntry() // after an error, zeros: the node then counts as behind
	return &musterv1.PeerHello{Purpose: p, ClusterId: id.ClusterID, ServerId: id.ServerID, ProcessId: n.processID, Name: id.Name,
		TargetServerId: target, Address: n.cfg.Self.Address, LastIndex: index, LastTerm: term}
}

// callMember calls a server for a purpose that requires membership. Problem reports a refusal.
func (n *Network) callMember(ctx context.Context, server string, hello *musterv1.PeerHello) (net.Conn, claimant, error) {
	node := storage.NodeName(server)
	c, w, address, err := n.reach(ctx, node, hello)
	// Raft keeps calling a removed server for some seconds. That its successor refuses is no problem.
	// Neither is it while this node catches up through configurations from before its time.
	if members := n.cfg.Members(); slices.Contains(members, server) && slices.Contains(members, n.cfg.Storage.Identity().ServerID) {
		n.recordRefusal(node, err)
	}
	return c, calleeOf(w, address), err
}

// recordRefusal keeps the latest refusal of a node until a call succeeds, and logs a new one.
func (n *Network) recordRefusal(node string, err error) {
	refused, isRefusal := errors.AsType[*refusedError](err)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case err == nil:
		delete(n.refusals, node)
	case isRefusal && n.refusals[node] != refused.reason:
		n.refusals[node] = refused.reason
		n.cfg.Logger.Warn("another node refuses this one", "node", node, "reason", refused.reason)
	}
}

// call exchanges greetings with a node at the first of its addresses that works. The caller closes
// the connection. If no address works, call returns the error of the likeliest one.
func (n *Network) call(
	ctx context.Context, node string, hello *musterv1.PeerHello,
) (net.Conn, *musterv1.PeerWelcome, error) {
	c, w, _, err := n.reach(ctx, node, hello)
	return c, w, err
}

// reach is call, and also returns the address that has worked. The address book may have changed.
func (n *Network) reach(
	ctx context.Context, node string, hello *musterv1.PeerHello,
) (net.Conn, *musterv1.PeerWelcome, string, error) {
	isProbe := hello.GetPurpose() == musterv1.PeerHello_PURPOSE_PROBE
	var firstErr error
	for i, address := range n.addresses.of(node) {
		_, applied := n.cfg.Indexes()
		c, w, err := n.greetNode(ctx, node, address, hello)
		n.learn(w)
		if err == nil {
			if i > 0 && (!isProbe || !n.mayBeMember(w.GetServerId(), w.GetClusterId())) {
				n.addresses.set(node, address, latest)
			}
			n.noteProgress(node, w, applied)
			return c, w, address, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	if firstErr == nil {
		return nil, nil, "", fmt.Errorf("node %s is not in the list of peers", node)
	}
	return nil, nil, "", firstErr
}

// greetNode is like greet, but an answer from any other node than the expected one is a refusal. An
// answer from a copy is an error.
func (n *Network) greetNode(
	ctx context.Context, node, address string, hello *musterv1.PeerHello,
) (net.Conn, *musterv1.PeerWelcome, error) {
	c, w, err := greet(ctx, n.cfg.Dial, address, hello)
	if err == nil && w.GetName() == node {
		if err := n.checkClaimant(ctx, calleeOf(w, address)); err != nil {
			_ = c.Close()
			return nil, nil, err
		}
	}
	hasAnswered := err == nil || w.GetName() != ""
	if !hasAnswered || w.GetName() == node {
		return c, w, err
	}
	if err == nil {
		_ = c.Close()
	}
	return nil, w, &refusedError{fmt.Sprintf(
		"%s answers as node %s, configured is %s: correct the list of peers", address, w.GetName(), node)}
}
