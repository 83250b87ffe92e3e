// Package tlsconftest makes the certificates that an operator's own PKI would issue.
package tlsconftest

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Pair is a certificate and its key, in files that the test removes.
type Pair struct {
	CertFile, KeyFile string

	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewAuthority returns the pair of a new authority.
func NewAuthority(t testing.TB) *Pair {
	return newPair(t, nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "corp"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotAfter: time.Now().AddDate(10, 0, 0),
	})
}

// Issue returns a pair that is valid for some time, for URIs and host names.
func (p *Pair) Issue(t testing.TB, valid time.Duration, names ...string) *Pair {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "leaf"}, NotAfter: time.Now().Add(valid)}
	for _, name := range names {
		if uri, err := url.Parse(name); err == nil && uri.Scheme != "" {
			template.URIs = append(template.URIs, uri)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return newPair(t, p, template)
}

func newPair(t testing.TB, parent *Pair, template *x509.Certificate) *Pair {
	dir := t.TempDir()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p := &Pair{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), template, key}
	parent, template.NotBefore = cmp.Or(parent, p), time.Unix(0, 0)
	cert, certErr := x509.CreateCertificate(rand.Reader, template, parent.cert, &key.PublicKey, parent.key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr,
		os.WriteFile(p.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(p.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	return p
}
