package tlsconf

import (
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"strings"
	"time"
)

// ServerName is the name by which clients request the cluster's own certificate.
const ServerName = "muster"

// The ALPN names of the services on a node's port.
const (
	ProtocolPeer    = "muster-peer" // Raft, for nodes
	ProtocolCluster = "muster"      // gRPC, for nodes and root
	ProtocolHTTP    = "http/1.1"
	ProtocolGRPC    = "h2" // gRPC, for all others
)

const scheme = "muster"

// Name is the name in a certificate of the cluster. The empty Name is none.
type Name string

// NodeName returns the Name of a node.
func NodeName(node string) Name { return Name("node/" + url.PathEscape(node)) }

// RootName returns the Name of a user who has the secret.
func RootName(user, machine string) Name { return Name("root/" + url.PathEscape(user+"@"+machine)) }

// Node returns the node; empty for other names.
func (n Name) Node() string { return n.after("node/") }

// Root returns USER@MACHINE; empty for other names.
func (n Name) Root() string { return n.after("root/") }

func (n Name) after(prefix string) string {
	if rest, ok := strings.CutPrefix(string(n), prefix); ok {
		return rest
	}
	return ""
}

// nameOf returns the Name in a certificate; empty unless the authority has signed it. Dates do not
// matter.
func nameOf(leaf, authority *x509.Certificate) Name {
	if len(leaf.URIs) != 1 || leaf.URIs[0].Scheme != scheme || leaf.CheckSignatureFrom(authority) != nil {
		return ""
	}
	return Name(leaf.URIs[0].Opaque)
}

// Peer is what a handshake has established about the other end. It is zero for a plain connection.
type Peer struct {
	// Protocol is the ALPN name.
	Protocol string
	// Name is set if it has a certificate of the cluster.
	Name Name
	// Fingerprint is that of the secret on which the connection relies, if any.
	Fingerprint Fingerprint
	// Since is when a server chose its certificate.
	Since time.Time
	// URI is the name in a valid certificate of the clients' own authority, and NotAfter its end.
	URI      string
	NotAfter time.Time
	// Rejected is why the client's certificate is invalid, and what to do; empty if it has shown a
	// valid one, or none.
	Rejected string
}

// Plain reports whether the connection has no TLS.
func (p Peer) Plain() bool { return p.Protocol == "" }

// Conn is a TLS connection after its handshake.
type Conn struct {
	*tls.Conn
	Peer Peer
}

// Close omits the alert of TLS, which would wait 5 s for a silent peer. All protocols on top frame
// their messages, so they detect a truncation.
func (c *Conn) Close() error { return c.NetConn().Close() }
