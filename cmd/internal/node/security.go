package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
	"muster/transport/mux"
	"muster/transport/tlsconf"
)

// The rules for connections are a storage.Security: whether TLS is required, and which secrets are
// in use. The replicated state decides them, but a node needs connections to receive the state. So
// it starts with a copy from its data directory (initialSecurity), and then polls the state
// (followState).
//
// When the rules change, the node closes the connections that they refuse. After a rotation it
// also closes those of clients with the previous secret, but gradually: 3,000 take about 2 s.

// maxRenewed is the number of connections that a node closes in each watchInterval after a
// rotation. Their clients learn the new secret in the next handshake.
const maxRenewed = 150

// guard has the rules for connections that a node applies.
type guard struct {
	rules atomic.Pointer[storage.Security]
	// rejected has the error of the last handshake with other nodes, by address, while this node does
	// not trust them.
	rejected sync.Map

	// Only Node.followState uses these.
	audit    uint64    // fsm.State.AuditNumber at the last check of streams
	checked  time.Time // when that check ran
	expiring bool      // identities could still expire at that check
	changed  time.Time // when the rules last changed
	renewing bool      // connections with the previous secret may be left
	unstored bool      // the last write of the rules has failed
}

// initialSecurity returns the rules with which a node starts. It fails if the node's secrets do not
// match its data directory.
func initialSecurity(cfg Config, id storage.Identity) (storage.Security, error) {
	stored := id.Security
	own := cfg.Keys.Current()
	switch {
	case own == nil && id.IsSecured():
		return stored, fmt.Errorf("the cluster is secured: start this node with the secret %s", tlsconf.Short(stored.Fingerprint))
	case own == nil && id.ClusterID == "":
		return storage.Security{}, nil
	case own == nil:
		return stored, nil
	case id.ClusterID == "": // A new node with a secret starts secured.
		return storage.Security{Secured: true, Fingerprint: own.Fingerprint()}, nil
	case stored.Fingerprint == "": // The cluster has no secret yet.
		return stored, nil
	case cfg.Keys.Use(stored.Fingerprint, stored.Previous): // Use selects the stored secret, if the node has it.
		return stored, nil
	case cfg.NewSecret:
		stored.Fingerprint, stored.Previous = own.Fingerprint(), ""
		return stored, nil
	}
	return stored, fmt.Errorf("this node belongs to a cluster with the secret %s, but has %v; "+
		"copy the secret from another node, or pass --new-secret if all nodes have lost it", tlsconf.Short(stored.Fingerprint), own)
}

// Accepts reports whether the rules allow a connection with p.
func (n *Node) Accepts(p tlsconf.Peer) bool {
	if p.Plain() {
		return !n.guard.rules.Load().Secured
	}
	hasTrustedSecret := p.Fingerprint == "" || n.cfg.Keys.Find(p.Fingerprint) != nil
	hasExpired := p.URI != "" && !time.Now().Before(p.NotAfter) // the certificate of a client
	return hasTrustedSecret && !hasExpired
}

// verifyPeer refuses a connection that does not prove the name of a node.
func (n *Node) verifyPeer(c net.Conn, name string) error {
	switch p := mux.RemoteOf(c).Peer; {
	case !n.Accepts(p):
		return errors.New("this cluster speaks TLS: start the node with the cluster's secret, and without --insecure")
	case !p.Plain() && p.Name.Node() != name:
		return fmt.Errorf("the certificate is that of node %s, not %.80q", p.Name.Node(), name)
	}
	return nil
}

// dialer returns a function that connects to a service of another node. If the other node speaks no
// TLS and the cluster is open, the function dials again without TLS.
func (n *Node) dialer(protocol string) func(context.Context, string) (net.Conn, error) {
	client := tlsconf.Client{Protocol: protocol, Keys: n.cfg.Keys, Name: tlsconf.NodeName(n.cfg.Name)}
	return func(ctx context.Context, address string) (net.Conn, error) {
		c, err := n.cfg.Dial(ctx, address)
		if err != nil || n.cfg.Keys == nil {
			return c, err
		}
		var peer tlsconf.Peer
		secured, err := client.Handshake(ctx, c, address)
		switch {
		case err == nil:
			c, peer = secured, secured.Peer
		case errors.Is(err, tlsconf.ErrNoTLS) && n.Accepts(peer):
			c, err = n.cfg.Dial(ctx, address)
		}
		n.noteRejection(address, err)
		if err != nil {
			return nil, err
		}
		c = n.mux.Track(c, peer) // so that a change of the rules can close c
		if !n.Accepts(peer) {    // the rules have changed during the dial
			return nil, errors.Join(net.ErrClosed, c.Close())
		}
		return c, nil
	}
}

// noteRejection keeps the result of a handshake for the status, and logs a new rejection.
func (n *Node) noteRejection(address string, err error) {
	if _, ok := errors.AsType[*tlsconf.Rejection](err); !ok {
		n.guard.rejected.Delete(address)
		return
	}
	why := err.Error()
	if errors.Is(err, tlsconf.ErrNoTLS) {
		why = "it does not use TLS; start it with the cluster's secret, and without --insecure"
	}
	before, _ := n.guard.rejected.Swap(address, why)
	if before != why {
		n.log.Warn("not connecting to another node", "address", address, "reason", why)
	}
}

// followState applies changes of access to the connections and streams of this node.
func (n *Node) followState() {
	var wanted *musterv1.Security
	var audit uint64
	var expires, registered bool
	self := n.cfg.Storage.Identity().ServerID
	n.raft.Read(func() {
		s := n.machine.state
		wanted = s.Security()
		audit = s.AuditNumber() // changes whenever rights do
		expires = s.AccessExpires()
		registered = s.HasNode(self)
	})
	n.adoptSecurity(wanted, registered)
	n.storeSecurity()
	n.renewConnections()

	g := &n.guard
	isExpiryCheckDue := (expires || g.expiring) && time.Since(g.checked) >= time.Second
	if audit != g.audit || isExpiryCheckDue {
		g.audit = audit
		g.checked = time.Now()
		g.expiring = expires
		n.server.Reauthorize() // ends the streams of identities whose rights have changed
	}
}

// adoptSecurity applies the rules of the state if they are newer than those of the node. If the
// node lacks their secret, it applies them only if they secure an open cluster.
func (n *Node) adoptSecurity(wanted *musterv1.Security, registered bool) {
	g := &n.guard
	current := g.rules.Load()
	// A node that replays the log passes through earlier rules. It must not return to them.
	if wanted.GetNumber() <= current.Number {
		return
	}
	// A node with a new disk has no number to compare. So until the state has the node's registration,
	// the node adopts only rules that are at least as strict as its own.
	isAsStrict := wanted.Secured && wanted.Fingerprint == current.Fingerprint
	if !registered && !isAsStrict {
		return
	}
	hasSecret := n.cfg.Keys.Use(wanted.Fingerprint, wanted.Previous)
	becomesSecured := wanted.Secured && !current.Secured
	if !hasSecret && !becomesSecured {
		return
	}
	staysSecured := current.Secured && !wanted.Reopened
	g.rules.Store(&storage.Security{
		Secured:     wanted.Secured || staysSecured,
		Fingerprint: wanted.Fingerprint, Previous: wanted.Previous, Number: wanted.Number,
	})
	g.renewing = wanted.Previous != ""
	g.changed = time.Now()
	n.dropUnaccepted()
}

// renewConnections closes some of the connections that clients opened before a rotation.
func (n *Node) renewConnections() {
	g := &n.guard
	if !g.renewing {
		return
	}
	previous := g.rules.Load().Previous
	dropped := n.mux.Drop(maxRenewed, func(p tlsconf.Peer) bool {
		return p.Fingerprint == previous && p.Name.Node() == "" && p.Since.Before(g.changed)
	})
	g.renewing = dropped > 0
}

func (n *Node) dropUnaccepted() {
	n.mux.Drop(math.MaxInt, func(p tlsconf.Peer) bool { return !n.Accepts(p) })
}

// storeSecurity writes the rules unless they are stored, and so also repeats a write that failed.
func (n *Node) storeSecurity() {
	err := n.cfg.Storage.SetSecurity(*n.guard.rules.Load())
	if err != nil && !n.guard.unstored {
		n.log.Error("cannot store the fingerprint of the secret", "error", err)
	}
	n.guard.unstored = err != nil
}

// followFiles loads changed secrets and certificates. The status reports errors.
func (n *Node) followFiles() {
	_ = n.cfg.Keys.Reload()
	_ = n.cfg.Own.Reload()
	if n.cfg.Own != nil {
		n.dropUnaccepted() // a client's certificate may have expired
	}
}

// security returns the rules for connections that this node has stored. Commands take them as its
// confirmation, so they must outlast a crash.
func (n *Node) security() *musterv1.Security {
	stored := n.cfg.Storage.Identity().Security
	return &musterv1.Security{Secured: stored.Secured, Fingerprint: stored.Fingerprint, Previous: stored.Previous, Number: stored.Number}
}
