package tlsconf

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// protocolRootHTTP is ProtocolHTTP for root, which proves itself by a certificate. It has its own
// ALPN name, because a browser would prompt its user if the server asked everyone for a
// certificate.
const protocolRootHTTP = "muster-http"

// protocols are in the order of the server's preference. Browsers offer the last two, clients of
// gRPC only the last.
var protocols = []string{ProtocolPeer, ProtocolCluster, protocolRootHTTP, ProtocolHTTP, ProtocolGRPC}

// Server describes the answering side of a handshake.
type Server struct {
	// Keys must have a secret.
	Keys *Keyring
	// Node is the name of this node.
	Node string
	// Own may be nil.
	Own *Own
}

// Handshake secures a connection. It calls greeted when the client's first message is complete,
// before any expensive work, and fails with its error. isNode is a hint that strangers can only
// give after they have intercepted a node.
func (s Server) Handshake(raw net.Conn, greeted func(isNode bool) error) (*Conn, error) {
	conn := &Conn{}
	conn.Conn = tls.Server(raw, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := greeted(s.requested(hello) != nil); err != nil {
			return nil, err
		}
		return s.config(hello, &conn.Peer), nil
	}})
	if err := conn.Handshake(); err != nil {
		return nil, err
	}
	return conn, nil
}

// requested returns the secret that another node uses; nil for other clients. So a leader reaches a
// node that has missed a rotation.
func (s Server) requested(hello *tls.ClientHelloInfo) *Secret {
	for _, secret := range s.Keys.Trusted() {
		if secret.nodeServerName == hello.ServerName {
			return secret
		}
	}
	return nil
}

// config returns the configuration for one client. The handshake fills in peer.
func (s Server) config(hello *tls.ClientHelloInfo, peer *Peer) *tls.Config {
	peer.Protocol, peer.Since = ProtocolHTTP, time.Now()
	if i := slices.IndexFunc(protocols, func(p string) bool { return slices.Contains(hello.SupportedProtos, p) }); i >= 0 {
		peer.Protocol = protocols[i]
	}
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{peer.Protocol}, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}
	pair, clients := s.Own.loaded()
	internal := peer.Protocol == ProtocolPeer || peer.Protocol == ProtocolCluster || peer.Protocol == protocolRootHTTP
	if peer.Protocol == protocolRootHTTP {
		peer.Protocol = ProtocolHTTP
	}
	if pair == nil || internal || hello.ServerName == ServerName {
		secret := cmp.Or(s.requested(hello), s.Keys.Current())
		pair, peer.Fingerprint = s.Keys.certificate(NodeName(s.Node), secret), secret.fingerprint
	}
	cfg.Certificates = []tls.Certificate{*pair}
	switch {
	case internal:
		cfg.ClientAuth = tls.RequireAnyClientCert
		cfg.VerifyConnection = func(state tls.ConnectionState) error { return s.verify(state.PeerCertificates[0], peer) }
	case clients != nil:
		// An invalid certificate counts as none, so that the client gets a refusal that it can
		// read.
		cfg.ClientAuth, cfg.ClientCAs = tls.RequestClientCert, clients
		cfg.VerifyConnection = func(state tls.ConnectionState) error {
			verifyOwn(state.PeerCertificates, clients, peer)
			return nil
		}
	}
	return cfg
}

// verify checks the certificate of a node or of root.
func (s Server) verify(leaf *x509.Certificate, peer *Peer) error {
	for _, secret := range s.Keys.Trusted() {
		name := nameOf(leaf, secret.authority)
		admitsNode := name.Node() != "" && peer.Protocol != ProtocolHTTP
		admitsRoot := name.Root() != "" && peer.Protocol != ProtocolPeer
		if admitsNode || admitsRoot {
			peer.Name, peer.Fingerprint = name, secret.fingerprint
			return nil
		}
	}
	return errors.New("the certificate is not one of this cluster for " + peer.Protocol)
}

// verifyOwn stores in peer the only URI name of a valid client certificate and its end, or why the
// certificate is invalid. That text is logged, so it quotes no name that a stranger has chosen.
func verifyOwn(chain []*x509.Certificate, roots *x509.CertPool, peer *Peer) {
	if len(chain) == 0 {
		return
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	leaf := chain[0]
	_, err := leaf.Verify(options)
	switch {
	case err != nil:
		peer.Rejected = whyInvalid(leaf, err)
	case len(leaf.URIs) != 1:
		peer.Rejected = fmt.Sprintf("the client certificate has %d URI names; use one with exactly one", len(leaf.URIs))
	default:
		peer.URI, peer.NotAfter = leaf.URIs[0].String(), leaf.NotAfter
	}
}

// whyInvalid describes the error of a client certificate's verification, with a remedy.
func whyInvalid(leaf *x509.Certificate, err error) string {
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	subject := "the client certificate"
	if isInvalid && invalid.Cert != leaf {
		subject = "an authority of the client certificate"
	}
	isOutOfDate := isInvalid && invalid.Reason == x509.Expired
	switch {
	case isOutOfDate && time.Now().Before(invalid.Cert.NotBefore):
		return fmt.Sprintf("%s is not valid before %s; check the clocks", subject, invalid.Cert.NotBefore.Format(time.RFC3339))
	case isOutOfDate:
		return fmt.Sprintf("%s expired at %s; renew it", subject, invalid.Cert.NotAfter.Format(time.RFC3339))
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		return "the client certificate does not allow client authentication; use one with the key usage clientAuth"
	}
	return "the client certificate has no valid chain to the server's --client-ca; use one from that authority"
}
