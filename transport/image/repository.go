package image

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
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
)

// certificatesDir is where Docker keeps the authorities of each registry. Tests change it.
var certificatesDir = "/etc/docker/certs.d"

// Repository reads one image from its registry. It is not safe for concurrent use.
type Repository struct {
	// Retry is called after a request has failed with ErrUnavailable. It reports whether to repeat the
	// request after the pause, which follows the registry's Retry-After. nil means never.
	Retry func(cause error, pause time.Duration) bool
	// Cache may supply a part of the image in place of fetch, which reads it from the registry. size
	// is 0 for a manifest or a configuration. The digest is verified in either case. nil means none.
	Cache func(digest string, size int64, fetch func(offset int64) io.ReadCloser) io.ReadCloser

	reference name.Reference
	digest    string
	auth      authn.Authenticator
	network   *http.Transport
	// client has the library's authentication. The library's package remote is not used, since it
	// cannot resume a transfer, follows the URLs in manifests, and reads manifests of 100 MiB.
	client http.Client
	// mayDropLogin allows a try without a login that the registry denies. denial is that answer.
	mayDropLogin bool
	denial       error
	// retryAfter is the pause that the registry has last asked for, in nanoseconds.
	retryAfter atomic.Int64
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
		DialContext:         dial,
		TLSClientConfig:     &tls.Config{RootCAs: authorities(r.host())},
		TLSHandshakeTimeout: connectTimeout,
		DisableCompression:  true,
	}
	return r, nil
}

// Read returns the image for this machine's platform. ctx also bounds the transfer of its layers.
// If the registry denies the login, which may have expired, Read goes on without it.
func (r *Repository) Read(ctx context.Context) (*Contents, error) {
	digest, err := v1.NewHash(r.digest)
	if err != nil {
		return nil, fmt.Errorf("%q is not a digest; pin the image before the submission", r.digest)
	}
	r.mayDropLogin = true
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
		if text, err := smallfile.ReadLenient(file); err == nil {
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
	guarded := guard{next: pauseReader{r}, hasLogin: r.auth != authn.Anonymous}
	scopes := []string{r.reference.Scope(transport.PullScope)}
	authenticated, err := transport.NewWithContext(ctx, r.reference.Context().Registry, r.auth, guarded, scopes)
	if err != nil {
		return r.explain(err)
	}
	r.client.Transport = authenticated
	return nil
}

// get requests a manifest or a blob from an offset on. A registry may send the whole instead.
func (r *Repository) get(ctx context.Context, path string, offset int64) (*http.Response, error) {
	response, err := r.request(ctx, path, offset)
	if errors.Is(err, ErrDenied) && r.mayDropLogin && r.auth != authn.Anonymous {
		r.denial = fmt.Errorf("%w; if the login has only expired, renew it and run `muster again`", err)
		r.auth = authn.Anonymous
		r.client.Transport = nil
		response, err = r.request(ctx, path, offset)
	}
	isFinal := err != nil && !errors.Is(err, ErrUnavailable) && ctx.Err() == nil
	if isFinal && r.denial != nil {
		return nil, r.denial // to strangers, a registry may also deny that the image exists
	}
	return response, err
}

func (r *Repository) request(ctx context.Context, path string, offset int64) (*http.Response, error) {
	if r.client.Transport == nil {
		if err := r.connect(ctx); err != nil {
			return nil, err
		}
	}
	address := fmt.Sprintf("https://%s/v2/%s/%s", r.host(), r.reference.Context().RepositoryStr(), path)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", string(manifestTypes)+",*/*")
	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	response, err := r.client.Do(request)
	if err != nil {
		return nil, r.explain(err)
	}
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusPartialContent {
		response.Body.Close()
		return nil, r.explainStatus(response.StatusCode)
	}
	return response, nil
}

func (r *Repository) store(ctx context.Context) store {
	return func(kind string, digest v1.Hash, size int64) (io.ReadCloser, error) {
		fetch := func(offset int64) io.ReadCloser {
			return &download{ctx: ctx, from: r, path: kind + "/" + digest.String(), offset: offset, size: size}
		}
		if r.Cache == nil {
			return fetch(0), nil
		}
		return r.Cache(digest.String(), size, fetch), nil
	}
}
