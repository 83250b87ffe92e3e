package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// A copy of a data directory has the server id of its original. If both took part, one server could
// vote twice in a term, or forget entries that it has acknowledged. A server that has moved also
// appears at a new address with its old id, and must be accepted.
//
// So each node has at most one holder for each member: the process with which it exchanges Raft's
// messages. Any other process with that id is a claimant. The first case that applies decides:
//
//	the claimant                                                    it is
//	was found to be a copy before                                   a copy, also if the holder is down
//	answers at the holder's address                                 the server, which has restarted
//	is not the process of that server which answers there           a copy
//	has a new address, and lacks entries that the server committed  a copy
//	any other                                                       the server, which has moved
//
// The address that a caller advertises proves nothing, since the clone of a machine has the same.
//
// A node checks both its callers and the nodes that it calls. A node that starts at a new address
// also asks the others before it runs Raft (CheckMove). So the verdict of one node keeps a copy
// away from all, and a cluster of one is protected too.
//
// This guards against mistakes, not against attacks: a copy has the secret.

const (
	// holderTimeout limits the probe of a holder. The claimant waits for greetingTimeout in all.
	holderTimeout = greetingTimeout / 2
	// A copy is reported once it has been seen over copyReportDelay, since a single greeting may come
	// late from a process that has exited. The report ends after copyReportTime without a sign of it.
	copyReportDelay = 500 * time.Millisecond
	copyReportTime  = 5 * time.Second
	// maxCopies limits how many copies a node remembers.
	maxCopies = 64
)

// claimant is a process that acts as a server.
type claimant struct {
	server    string
	cluster   string
	process   uint64
	address   string // at which it serves
	host      string // from which it has called; empty if this node has called it
	lastIndex uint64 // of its log
}

func callerOf(hello *musterv1.PeerHello, c net.Conn) claimant {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	return claimant{
		server: hello.GetServerId(), cluster: hello.GetClusterId(), process: hello.GetProcessId(),
		address: hello.GetAddress(), host: host, lastIndex: hello.GetLastIndex(),
	}
}

func calleeOf(w *musterv1.PeerWelcome, address string) claimant {
	return claimant{
		server: w.GetServerId(), cluster: w.GetClusterId(), process: w.GetProcessId(),
		address: address, lastIndex: w.GetLastIndex(),
	}
}

// holder is the process that this node takes for a server.
type holder struct {
	process uint64
	address string
	// committed is an index up to which the server is known to have stored committed entries. Its log
	// never becomes shorter than that.
	committed uint64
}

// copyError describes a copy for the operator. All nodes use the same words, so that a status of
// the whole cluster shows them once.
type copyError struct{ node, original, copy string }

func (e *copyError) Error() string {
	return fmt.Sprintf("node %s at %s has a copy at %.260s, which is kept out of the cluster: stop the copy; "+
		"to move a server, stop it before you copy its data directory; "+
		"if the original is lost, start the copy with an empty data directory and run `muster cluster rejoin %s`",
		e.node, e.original, e.copy, e.node)
}

// knownCopy is a process that this node has found to be a copy.
type knownCopy struct {
	err                 *copyError
	firstSeen, lastSeen time.Time
}

// checkClaimant returns a *copyError if a process is a copy, and the cause if ctx ends first.
func (n *Network) checkClaimant(ctx context.Context, c claimant) error {
	self := n.cfg.Storage.Identity()
	isOfThisCluster := c.cluster != "" && c.cluster == self.ClusterID
	isAnonymous := c.process == 0 // see processAt
	if !isOfThisCluster || isAnonymous || c.process == n.processID {
		return nil
	}
	if c.server == self.ServerID {
		return n.noteCopy(c, n.cfg.Self.Address)
	}
	h, isKnownCopy := n.holderOf(c)
	switch {
	case c.process == h.process, h.address == "", !slices.Contains(n.cfg.Members(), c.server):
		return nil
	case isKnownCopy:
		return n.noteCopy(c, h.address)
	case c.host == "" && c.address == h.address: // This node has just reached it there.
		return nil
	}
	answering := n.processAt(ctx, h.address, c.server)
	isOutdated := c.address != h.address && c.lastIndex < h.committed
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case answering == c.process:
		return nil
	case answering != 0, isOutdated:
		return n.noteCopy(c, h.address)
	}
	return nil
}

// holderOf returns the holder of the server that c claims to be. Before the first connection, the
// holder has only an address, which has survived this node's restart or is configured.
func (n *Network) holderOf(c claimant) (h holder, isKnownCopy bool) {
	n.mu.Lock()
	h, isKnownCopy = n.holders[c.server], n.copies[c.process] != nil
	n.mu.Unlock()
	if known := n.addresses.from(confirmed, storage.NodeName(c.server)); h.address == "" && len(known) > 0 {
		h.address = known[0]
	}
	return h, isKnownCopy
}

// isOtherProcess reports whether a connection leads to the claimant's server in another process.
func (c claimant) isOtherProcess(other *conn) bool {
	return other.server == c.server && other.process != c.process
}

func (n *Network) connsOfOthers(c claimant) (others []*conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.conns {
		if c.isOtherProcess(other) {
			others = append(others, other)
		}
	}
	return others
}

// processAt returns the process of a server that answers at an address; 0 if none does. Its
// greeting is anonymous, or nodes that have moved together would probe each other without end.
func (n *Network) processAt(ctx context.Context, address, server string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, holderTimeout)
	defer cancel()
	hello := n.hello(musterv1.PeerHello_PURPOSE_PROBE, "")
	hello.ProcessId, hello.Address = 0, ""
	c, w, err := greet(ctx, n.cfg.Dial, address, hello)
	if err != nil {
		return 0
	}
	_ = c.Close()
	if w.GetServerId() != server {
		return 0
	}
	return w.GetProcessId()
}

// makeHolder records that a claimant which has passed its check has a connection for Raft. It
// disconnects the former holder, which is a claimant from now on.
func (n *Network) makeHolder(c claimant) {
	if c.process == 0 {
		return
	}
	n.mu.Lock()
	h := n.holders[c.server]
	isNew := h.process != c.process
	if isNew {
		n.holders[c.server] = holder{process: c.process, address: c.address, committed: h.committed}
	}
	n.mu.Unlock()
	if isNew {
		for _, former := range n.connsOfOthers(c) {
			_ = former.Close()
		}
	}
}

// noteCommitted records that a server has stored all entries up to a committed index.
func (n *Network) noteCommitted(server string, index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h, ok := n.holders[server]; ok && index > h.committed {
		h.committed = index
		n.holders[server] = h
	}
}

// noteCopy remembers a copy, or that it is still there, and returns its *copyError.
func (n *Network) noteCopy(c claimant, original string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	known := n.copies[c.process]
	if known == nil {
		if len(n.copies) >= maxCopies {
			clear(n.copies)
		}
		err := &copyError{node: storage.NodeName(c.server), original: original, copy: c.address}
		if c.address == original && c.host != "" { // a clone of the machine, with its configuration
			err.copy = c.host
		}
		known = &knownCopy{err: err, firstSeen: time.Now()}
		n.copies[c.process] = known
		n.cfg.Logger.Warn("refused a copy of a server", "server", c.server, "original", original, "copy", err.copy)
	}
	known.lastSeen = time.Now()
	return known.err
}

// Copies describes each copy of a server that this node keeps out at present, sorted.
func (n *Network) Copies() (texts []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.copies {
		if c.lastSeen.Sub(c.firstSeen) >= copyReportDelay && time.Since(c.lastSeen) < copyReportTime {
			texts = append(texts, c.err.Error())
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// CheckMove returns an error if this node has a new address, and another node takes it for a copy.
// Call it before Open, which stores the new address.
func (n *Network) CheckMove(ctx context.Context) error {
	stored := n.cfg.Storage.Addresses()
	former := stored[n.cfg.Self.Name]
	if former == "" || former == n.cfg.Self.Address {
		return nil
	}
	verdicts := make(chan error, len(stored))
	var probes sync.WaitGroup
	for _, address := range stored {
		probes.Go(func() {
			if err := n.askWhetherCopy(ctx, address); err != nil {
				verdicts <- err
			}
		})
	}
	probes.Wait()
	close(verdicts)
	return <-verdicts
}

// askWhetherCopy returns an error if the node at an address takes this one for a copy.
func (n *Network) askWhetherCopy(ctx context.Context, address string) error {
	hello := n.hello(musterv1.PeerHello_PURPOSE_PROBE, "")
	c, w, err := greet(ctx, n.cfg.Dial, address, hello)
	// A probe is refused only for a copy or for wrong credentials. The second refusal has no name.
	if _, isRefused := errors.AsType[*refusedError](err); isRefused && w.GetName() != "" {
		return err
	}
	if err != nil {
		return nil
	}
	_ = c.Close()
	isOriginal := w.GetServerId() == hello.ServerId && w.GetProcessId() != n.processID
	if isOriginal { // of an older release, which refuses no probe
		return &copyError{node: hello.Name, original: address, copy: hello.Address}
	}
	return nil
}
