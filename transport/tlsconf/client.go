package tlsconf

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
)

// NoTLS is what a node without a secret answers to a handshake. It is as long as the header of a
// TLS record.
const NoTLS = "OPEN\n"

// Rejection is the error of a server that has answered, but is not one that the client trusts.
type Rejection struct{ text string }

func (r *Rejection) Error() string { return r.text }

// ErrNoTLS is the Rejection of a node of an open cluster.
var ErrNoTLS = &Rejection{"the server does not use TLS; add --insecure if you accept that"}

// NoCredential tells a stranger what to do.
const NoCredential = "no valid credential; ask an operator to run 'muster access add YOU', then run 'muster login'"

// Client describes the calling side of a handshake.
type Client struct {
	// Protocol is the ALPN name.
	Protocol string
	// Keys and Name are those of a node or of root. Servers must have one of the secrets.
	Keys *Keyring
	Name Name
	// Pin is the fingerprint that servers must have if there are no Keys.
	Pin Fingerprint
	// Own has the client's own certificate. Without a Pin, servers must satisfy its RootCAs.
	Own *tls.Config
}

// Handshake secures a connection to an address, and closes it after an error. The client sends
// nothing about itself before it has verified the server. After a rotation, the Fingerprint of the
// result succeeds the Pin.
func (c Client) Handshake(ctx context.Context, raw net.Conn, address string) (*Conn, error) {
	conn := &Conn{Peer: Peer{Protocol: c.Protocol}}
	cfg := &tls.Config{}
	if c.Own != nil {
		cfg = c.Own.Clone()
		cfg.ServerName, _, _ = net.SplitHostPort(address)
	}
	cfg.MinVersion, cfg.NextProtos, cfg.DynamicRecordSizingDisabled = tls.VersionTLS13, []string{c.Protocol}, true
	if c.Protocol == ProtocolHTTP && c.Name.Root() != "" {
		cfg.NextProtos = []string{protocolRootHTTP, ProtocolHTTP} // Servers before v1.5.0 choose the second.
	}
	if c.Own == nil || c.Pin != "" {
		cfg.ServerName, cfg.InsecureSkipVerify = ServerName, true // verify replaces the check of names and dates
		cfg.VerifyConnection = func(s tls.ConnectionState) error { return c.verify(s.PeerCertificates, &conn.Peer) }
	}
	if current := c.Keys.Current(); current != nil {
		if c.Name.Node() != "" {
			cfg.ServerName = current.nodeServerName
		}
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return c.Keys.certificate(c.Name, cmp.Or(c.Keys.Find(conn.Peer.Fingerprint), current)), nil
		}
	}
	conn.Conn = tls.Client(raw, cfg)
	err := conn.HandshakeContext(ctx)
	if err == nil {
		return conn, nil
	}
	_ = raw.Close()
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(header.RecordHeader[:]) == NoTLS {
		return nil, ErrNoTLS
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, &Rejection{err.Error() + "; specify the servers' certificate authority with --ca"}
	}
	return nil, err
}

// verify checks the chain of a server: its certificate, the authority, and during a rotation the
// previous authority.
func (c Client) verify(chain []*x509.Certificate, peer *Peer) error {
	if len(chain) >= 2 {
		peer.Name, peer.Fingerprint = nameOf(chain[0], chain[1]), fingerprintOf(chain[1])
	}
	if peer.Name.Node() == "" {
		return &Rejection{"the server's certificate is not that of a Muster node; check the address"}
	}
	trusts := func(f Fingerprint) bool { return f == c.Pin || c.Keys.Find(f) != nil }
	// A node follows no succession: a thief of the old secret could announce one.
	succeeds := c.Name.Node() == "" && len(chain) == 3 && chain[1].IsCA && trusts(fingerprintOf(chain[2])) && chain[1].CheckSignatureFrom(chain[2]) == nil
	switch own := c.Keys.Current(); {
	case trusts(peer.Fingerprint) || succeeds:
		return nil
	case c.Pin != "":
		return &Rejection{fmt.Sprintf("the server has fingerprint %s, but your token is for %s; "+
			"check the address, since the connection may have been intercepted",
			Short(peer.Fingerprint), Short(c.Pin))}
	case own != nil && c.Name.Node() != "":
		return &Rejection{fmt.Sprintf("it has the secret %s, this node has %v; copy one secret to all nodes", Short(peer.Fingerprint), own)}
	case own != nil:
		return &Rejection{fmt.Sprintf("the server has the secret %s, yours is %v: %s", Short(peer.Fingerprint), own, NoCredential)}
	}
	return &Rejection{NoCredential}
}

// LoadClient returns a Client with a certificate of its own. caFile has the authority of the
// cluster, or that of the servers' own certificates. If it is empty, the authorities of the system
// apply.
func LoadClient(certFile, keyFile, caFile string) (Client, error) {
	first, err := reloadPair(nil, certFile, keyFile)
	load := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { // each time, since it may have been renewed
		return reloadPair(first, certFile, keyFile)
	}
	c := Client{Protocol: ProtocolGRPC, Own: &tls.Config{GetClientCertificate: load}}
	if err != nil || caFile == "" {
		return c, err
	}
	pool, authority, err := loadAuthorities(caFile)
	if err == nil && authority.Subject.CommonName == authorityName {
		c.Pin = fingerprintOf(authority)
	}
	c.Own.RootCAs = pool
	return c, err
}
