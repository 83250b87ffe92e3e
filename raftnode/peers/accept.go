package peers

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

const (
	minAcceptPause = 5 * time.Millisecond
	maxAcceptPause = time.Second
	// idleTimeout is how long a member may take to ask for digests again on one connection.
	idleTimeout = 10 * time.Second
	// maxLogged limits how many refusals are remembered, so that each is logged once.
	maxLogged = 64
)

// accept serves connections until the Network is closed.
func (n *Network) accept() {
	for pause := minAcceptPause; ; {
		c, err := n.cfg.Listener.Accept()
		if err == nil {
			pause = minAcceptPause
			if tracked, err := n.track(c, "", 0); err == nil {
				n.tasks.Go(func() { n.serve(tracked) })
			}
			continue
		}
		if n.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		// Most likely the process has too many open files, which passes.
		n.cfg.Logger.Warn("cannot accept connections of other nodes", "error", err)
		select {
		case <-time.After(pause):
		case <-n.ctx.Done():
		}
		pause = min(2*pause, maxAcceptPause)
	}
}

func (n *Network) serve(c *conn) {
	_ = c.SetDeadline(time.Now().Add(greetingTimeout))
	for n.answer(c) {
		_ = c.SetDeadline(time.Now().Add(idleTimeout))
	}
}

// answer answers one greeting, and reports whether another may follow. Otherwise it closes the
// connection, or passes it to Raft.
func (n *Network) answer(c *conn) (again bool) {
	hello, err := readHello(c)
	if err != nil {
		n.cfg.Logger.Debug("connection without a greeting", "from", c.RemoteAddr(), "error", err)
		_ = c.Close()
		return false
	}
	if verify := n.cfg.Verify; verify != nil {
		if err := cmp.Or(verify(c, hello.GetName()), verify(c, storage.NodeName(hello.GetServerId()))); err != nil {
			_ = writeFrame(c, "", &musterv1.PeerWelcome{Error: err.Error()})
			_ = c.Close()
			return false
		}
	}
	caller := callerOf(hello, c)
	if err := n.checkClaimant(n.ctx, caller); err != nil {
		if _, isCopy := errors.AsType[*copyError](err); isCopy {
			_ = writeFrame(c, "", &musterv1.PeerWelcome{Name: n.cfg.Self.Name, Error: err.Error()})
		}
		_ = c.Close()
		return false
	}
	welcome := n.welcome(hello)
	accepted := welcome.GetError() == ""
	n.noteAddress(hello, accepted)
	err = writeFrame(c, "", welcome)
	if err == nil && accepted && hello.GetPurpose() == musterv1.PeerHello_PURPOSE_DIGESTS && writeFrame(c, "", n.cfg.Digests(hello.GetDigestsFrom())) == nil {
		return true
	}
	if err != nil || !accepted || hello.GetPurpose() != musterv1.PeerHello_PURPOSE_RAFT {
		_ = c.Close()
		return false
	}
	_ = c.SetDeadline(time.Time{})
	n.mu.Lock()
	c.server, c.process = hello.GetServerId(), hello.GetProcessId()
	n.mu.Unlock()
	n.makeHolder(caller)
	select {
	case n.accepted <- c:
	case <-n.ctx.Done():
		_ = c.Close()
	}
	return false
}

// noteAddress records a caller's address if it is a member, or if it has the name of a known node
// that is not connected. So the others find a server that is going to rejoin, even on another
// machine. The address in a member's probe is only the last one that calls try.
func (n *Network) noteAddress(hello *musterv1.PeerHello, accepted bool) {
	server, address := hello.GetServerId(), hello.GetAddress()
	node := storage.NodeName(server)
	isKnown := n.Address(node) != ""
	origin := latest
	if hello.GetPurpose() == musterv1.PeerHello_PURPOSE_PROBE && n.mayBeMember(server, hello.GetClusterId()) {
		origin = claimed
	}
	switch {
	case accepted && hello.GetPurpose() == musterv1.PeerHello_PURPOSE_RAFT:
		n.addresses.set(node, address, latest, confirmed)
	case hello.GetClusterId() != "" && hello.GetClusterId() != n.cfg.Storage.Identity().ClusterID:
	case !isKnown && slices.Contains(n.neededServers(), server): // for example, if the leader that added it has died
		n.addresses.set(node, address, origin, claimed)
	case isKnown && !n.connected(func(other string) bool { return storage.NodeName(other) == node }):
		n.addresses.set(node, address, origin)
	}
}

// welcome answers a greeting. The answer carries an error if the caller is refused.
func (n *Network) welcome(hello *musterv1.PeerHello) *musterv1.PeerWelcome {
	var refusal string
	switch hello.GetPurpose() {
	case musterv1.PeerHello_PURPOSE_PROBE:
	case musterv1.PeerHello_PURPOSE_RAFT, musterv1.PeerHello_PURPOSE_DIGESTS:
		refusal = n.checkMember(hello)
	case musterv1.PeerHello_PURPOSE_ADOPT:
		refusal = n.adopt(hello)
	case musterv1.PeerHello_PURPOSE_JOIN:
		if err := n.admit(hello); err != nil {
			refusal = err.Error()
		}
	case musterv1.PeerHello_PURPOSE_REPAIR:
		if err := n.answerRepair(hello); err != nil {
			refusal = err.Error()
		}
	default:
		refusal = fmt.Sprintf("node %s does not support purpose %d of a connection: it needs a newer version", n.cfg.Self.Name, hello.GetPurpose())
	}
	if refusal != "" {
		n.logRefusal(hello, refusal)
	}
	id := n.cfg.Storage.Identity()
	last, applied := n.cfg.Indexes()
	w := &musterv1.PeerWelcome{ClusterId: id.ClusterID, ServerId: id.ServerID, ProcessId: n.processID, Name: id.Name,
		LastIndex: last, AppliedIndex: applied, Error: refusal, Leader: n.cfg.Leader(), Impaired: n.cfg.Impaired(), Files: n.files()}
	if hello.GetPurpose() == musterv1.PeerHello_PURPOSE_PROBE && n.open.Load() && refusal == "" {
		w.Log = n.describeLog()
	}
	for name, address := range n.memberAddresses() {
		w.Members = append(w.Members, &musterv1.PeerAddress{Name: name, Address: address})
	}
	return w
}

// checkMember returns why a caller is refused that needs to be a member; empty if it is not.
func (n *Network) checkMember(hello *musterv1.PeerHello) string {
	id := n.cfg.Storage.Identity()
	switch {
	case id.ClusterID == "":
		return fmt.Sprintf("node %s is empty and in no cluster: run `muster cluster rejoin %s` if it was one of yours", id.Name, id.Name)
	case hello.GetClusterId() != id.ClusterID:
		return fmt.Sprintf("node %s is in cluster %s, node %s in cluster %s: two clusters must not share addresses; correct the list of peers",
			id.Name, id.ClusterID, hello.GetName(), hello.GetClusterId())
	case hello.GetTargetServerId() != id.ServerID:
		return notMember(id.ServerID)
	case n.cfg.Storage.IsStandIn():
		return fmt.Sprintf("node %s has damaged files, and waits for its repair", id.Name)
	case !n.open.Load():
		return fmt.Sprintf("node %s is starting", id.Name)
	case n.isOutsider(hello):
		if !slices.ContainsFunc(n.cfg.Members(), func(id string) bool { return storage.NodeName(id) == hello.GetName() }) {
			return Removed(hello.GetServerId())
		}
		return notMember(hello.GetServerId())
	}
	return ""
}

// Removed describes a server whose node is no member.
func Removed(server string) string {
	return fmt.Sprintf("server %s is not in the cluster's configuration: if it was removed, stop it, or start it with an empty data directory and --join", server)
}

// notMember is the refusal of a server that is no member although its node is. Most likely the node
// was started with a disk that had been replaced.
func notMember(server string) string {
	node := storage.NodeName(server)
	return fmt.Sprintf("server %s is not in the cluster's configuration, so it stays out of the cluster: start node %s with its latest data "+
		"directory, or run `muster cluster rejoin %s` to add this server instead", server, node, node)
}

// isOutsider reports whether a caller was removed from the cluster, or not added yet. If the
// caller's log is newer than this node's, its configuration is, too, and the caller may be the
// leader. The log of a removed server is never newer, because it ends before the removal.
func (n *Network) isOutsider(hello *musterv1.PeerHello) bool {
	members := n.cfg.Members()
	if len(members) == 0 || slices.Contains(members, hello.GetServerId()) {
		return false
	}
	return !n.isNewer(position{hello.GetLastIndex(), hello.GetLastTerm()})
}

// adopt stores the cluster id that another node sends, or returns why it does not. The caller
// creates the cluster, or leads it and lets this node rejoin.
func (n *Network) adopt(hello *musterv1.PeerHello) string {
	id := n.cfg.Storage.Identity()
	switch {
	case hello.GetName() == id.Name || len(n.addresses.of(hello.GetName())) == 0:
		return fmt.Sprintf("node %s is not among the peers of node %s", hello.GetName(), id.Name)
	case hello.GetTargetServerId() != id.ServerID:
		return fmt.Sprintf("node %s is server %s, not %s", id.Name, id.ServerID, hello.GetTargetServerId())
	case hello.GetClusterId() == "":
		return "the cluster id is missing"
	}
	if err := n.cfg.Storage.Adopt(hello.GetClusterId()); err != nil {
		return fmt.Sprintf("node %s: %v", id.Name, err)
	}
	n.cfg.Adopted()
	return ""
}

// logRefusal logs each refusal once, because a misconfigured node retries forever.
func (n *Network) logRefusal(hello *musterv1.PeerHello, refusal string) {
	key := hello.GetServerId() + " " + refusal
	n.mu.Lock()
	known := n.logged[key]
	if len(n.logged) >= maxLogged {
		clear(n.logged)
	}
	n.logged[key] = true
	n.mu.Unlock()
	if !known {
		n.cfg.Logger.Warn("refused a node", "node", hello.GetName(), "server", hello.GetServerId(), "reason", refusal)
	}
}
