package tlsconf

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"sync"
	"time"

	"muster/transport/smallfile"
)

// Own has an operator's own certificate for external clients, and the authorities of their
// certificates. The nil Own has neither. Safe for concurrent use.
type Own struct {
	certFile, keyFile, clientsFile string

	mu      sync.Mutex
	pair    *tls.Certificate
	clients *x509.CertPool
	problem error
}

// LoadOwn loads files in PEM. The names of the first two, or that of the last, may be empty.
func LoadOwn(certFile, keyFile, clientsFile string) (*Own, error) {
	o := &Own{certFile: certFile, keyFile: keyFile, clientsFile: clientsFile}
	return o, o.Reload()
}

// Reload reads the files again. If one is unusable, its earlier content stays in use.
func (o *Own) Reload() error {
	if o == nil {
		return nil
	}
	pair, clients := o.loaded()
	var problem error
	if o.certFile != "" {
		pair, problem = reloadPair(pair, o.certFile, o.keyFile)
	}
	if o.clientsFile != "" && (clients == nil || !smallfile.IsPipe(o.clientsFile)) {
		fresh, _, err := loadAuthorities(o.clientsFile)
		clients, problem = cmp.Or(fresh, clients), cmp.Or(problem, err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pair, o.clients, o.problem = pair, clients, problem
	return problem
}

// Status returns the end of the certificate, which is zero without one, and the error of the last
// Reload.
func (o *Own) Status() (notAfter time.Time, problem error) {
	if o == nil {
		return time.Time{}, nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pair != nil {
		notAfter = o.pair.Leaf.NotAfter
	}
	return notAfter, o.problem
}

func (o *Own) loaded() (*tls.Certificate, *x509.CertPool) {
	if o == nil {
		return nil, nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.pair, o.clients
}

// reloadPair reads a certificate and its key. It returns the earlier pair, which may be nil, with
// an error, or if that came from a pipe.
func reloadPair(earlier *tls.Certificate, certFile, keyFile string) (*tls.Certificate, error) {
	if earlier != nil && (smallfile.IsPipe(certFile) || smallfile.IsPipe(keyFile)) {
		return earlier, nil
	}
	var pair tls.Certificate
	cert, err := smallfile.ReadLenient(certFile)
	key := cert
	if err == nil && keyFile != certFile {
		key, err = smallfile.ReadLenient(keyFile)
	}
	if err == nil {
		pair, err = tls.X509KeyPair([]byte(cert), []byte(key))
	}
	if err != nil {
		return earlier, fmt.Errorf("cannot use %s with %s: %w", certFile, keyFile, err)
	}
	return &pair, nil
}

// loadAuthorities reads a file that has only certificates of authorities.
func loadAuthorities(path string) (pool *x509.CertPool, first *x509.Certificate, err error) {
	text, err := smallfile.ReadLenient(path)
	if err != nil {
		return nil, nil, err
	}
	pool = x509.NewCertPool()
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot use %s: %w", path, err)
		}
		if !c.IsCA {
			return nil, nil, fmt.Errorf("cannot use %s: %q is not a certificate authority; use the certificate that signed it", path, c.Subject)
		}
		pool.AddCert(c)
		first = cmp.Or(first, c)
	}
	if first == nil {
		return nil, nil, fmt.Errorf("cannot use %s: it contains no PEM certificate", path)
	}
	return pool, first, nil
}
