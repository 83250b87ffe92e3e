package image

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"muster/transport/smallfile"
)

const (
	manifestTypes = types.OCIImageIndex + "," + types.OCIManifestSchema1 + "," +
		types.DockerManifestList + "," + types.DockerManifestSchema2
	connectTimeout = 30 * time.Second
	// minResumedBytes is what a connection must deliver for its transfer to resume after a cut.
	minResumedBytes = 1 << 20
)

// certificatesDir is where Docker keeps the authorities of each registry. Tests change it.
var certificatesDir = "/etc/docker/certs.d"

// Repository reads one image from its registry. It is not safe for concurrent use.
type Repository struct {
	reference name.Reference
	digest    string
	auth      authn.Authenticator
	network   *http.Transport
	// client has the library's authentication. The library's package remote is not used, since it
	// cannot resume a transfer, follows the URLs in manifests, and reads manifests of 100 MiB.
	client http.Client
}

// NewRepository loads the trusted authorities. It does not contact the registry, so a caller can
// drop its privileges before Read.
func NewRepository(p Pinned) (*Repository, error) {
	reference, err := parseReference(p.Image.GetName())
	if err != nil {
		return nil, err
	}
	r := &Repository{reference: reference, digest: p.Image.GetDigest()}
	r.auth = authenticator(p.Credentials, r.host())
	r.network = &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:     &tls.Config{RootCAs: authorities(r.host())},
		TLSHandshakeTimeout: connectTimeout,
		DisableCompression:  true,
	}
	return r, nil
}

// Read returns the image for this machine's platform. ctx also bounds the transfer of its layers.
func (r *Repository) Read(ctx context.Context) (*Contents, error) {
	digest, err := v1.NewHash(r.digest)
	if err != nil {
		return nil, fmt.Errorf("%q is not a digest; pin the image before the submission", r.digest)
	}
	if err := r.connect(ctx); err != nil {
		return nil, err
	}
	return r.store(ctx).contents(manifest{Manifests: []descriptor{{Digest: digest}}})
}

// Close releases the idle connections.
func (r *Repository) Close() { r.network.CloseIdleConnections() }

func (r *Repository) host() string { return r.reference.Context().RegistryStr() }

// authorities skips unreadable files. If they were needed, the handshake fails with a remedy. nil
// means those of the system, which Go parses only when it has a certificate to verify.
func authorities(host string) *x509.CertPool {
	files := []string{os.Getenv("SSL_CERT_FILE")} // Go ignores it on macOS
	entries, _ := os.ReadDir(filepath.Join(certificatesDir, host))
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) == ".crt" {
			files = append(files, filepath.Join(certificatesDir, host, entry.Name()))
		}
	}
	var added []byte
	for _, file := range files {
		if text, err := smallfile.Read(file); err == nil {
			added = fmt.Appendf(added, "%s\n", text)
		}
	}
	if added == nil {
		return nil
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	pool.AppendCertsFromPEM(added)
	return pool
}

func (r *Repository) connect(ctx context.Context) error {
	guarded := guard{next: r.network, hasLogin: r.auth != authn.Anonymous}
	scopes := []string{r.reference.Scope(transport.PullScope)}
	authenticated, err := transport.NewWithContext(ctx, r.reference.Context().Registry, r.auth, guarded, scopes)
	if err != nil {
		return r.explain(err)
	}
	r.client.Transport = authenticated
	return nil
}

// get requests a manifest or a blob from an offset on.
func (r *Repository) get(ctx context.Context, path string, offset int64) (*http.Response, error) {
	address := fmt.Sprintf("https://%s/v2/%s/%s", r.host(), r.reference.Context().RepositoryStr(), path)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", string(manifestTypes)+",*/*")
	expected := http.StatusOK
	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		expected = http.StatusPartialContent
	}
	response, err := r.client.Do(request)
	if err != nil {
		return nil, r.explain(err)
	}
	if response.StatusCode != expected {
		response.Body.Close()
		return nil, r.explainStatus(response.StatusCode)
	}
	return response, nil
}

func (r *Repository) store(ctx context.Context) store {
	return func(kind string, digest v1.Hash) (io.ReadCloser, error) {
		get := func(offset int64) (*http.Response, error) { return r.get(ctx, kind+"/"+digest.String(), offset) }
		response, err := get(0)
		if err != nil {
			return nil, err
		}
		return &download{ReadCloser: response.Body, get: get}, nil
	}
}

// download resumes a transfer that was cut.
type download struct {
	io.ReadCloser
	get       func(offset int64) (*http.Response, error)
	offset    int64
	resumedAt int64
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.offset += int64(n)
	if err == nil || err == io.EOF || d.offset-d.resumedAt < minResumedBytes {
		return n, err
	}
	d.resumedAt = d.offset
	rest, resumeErr := d.get(d.offset)
	if resumeErr != nil {
		return n, err
	}
	d.ReadCloser.Close()
	d.ReadCloser = rest.Body
	return n, nil
}
