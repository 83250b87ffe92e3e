package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
)

// login is the content of Pinned.Credentials. Jobs store it, so its fields must keep their meaning.
type login struct {
	Registry      string `json:"registry"`
	Username      string `json:"username,omitempty"`
	Password      string `json:"password,omitempty"`
	IdentityToken string `json:"identitytoken,omitempty"`
	RegistryToken string `json:"registrytoken,omitempty"`
}

// findLogin returns the first login that one of the user's tools has for a repository, or nil.
func findLogin(ctx context.Context, repository name.Repository) ([]byte, error) {
	ofDocker, err := dockerLogin(ctx, repository)
	if ofDocker != nil {
		return ofDocker, nil
	}
	registry := repository.RegistryStr()
	auth := apptainerLogin(registry)
	if auth == nil {
		auth = enrootLogin(ctx, registry)
	}
	if auth == nil {
		return nil, err
	}
	return encodeLogin(registry, auth)
}

// dockerLogin returns the login that Docker or Podman has for a repository, or nil.
func dockerLogin(ctx context.Context, repository name.Repository) ([]byte, error) {
	var found authn.Authenticator
	done := make(chan error, 1)
	go func() { // the library cannot interrupt a credential helper
		var err error
		found, err = authn.DefaultKeychain.Resolve(repository)
		done <- err
	}()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read your login for %s: %w; "+
			"repair Docker's config.json (JSON in UTF-8) or its credential helper", repository.Registry, err)
	}
	auth, err := found.Authorization()
	if err != nil || found == authn.Anonymous {
		return nil, err
	}
	return encodeLogin(repository.RegistryStr(), auth)
}

func encodeLogin(registry string, auth *authn.AuthConfig) ([]byte, error) {
	return json.Marshal(login{
		Registry:      registry,
		Username:      auth.Username,
		Password:      auth.Password,
		IdentityToken: auth.IdentityToken,
		RegistryToken: auth.RegistryToken,
	})
}

// authenticator ignores the credentials of any other registry.
func authenticator(credentials []byte, registry string) authn.Authenticator {
	var l login
	if json.Unmarshal(credentials, &l) != nil || l.Registry != registry {
		return authn.Anonymous
	}
	return authn.FromConfig(authn.AuthConfig{
		Username:      l.Username,
		Password:      l.Password,
		IdentityToken: l.IdentityToken,
		RegistryToken: l.RegistryToken,
	})
}

// guard sees each request after the library has added credentials. It confines them to the registry
// and to the token service that the registry names. The library alone would fall back to plain HTTP
// for private addresses, and net/http would follow a redirect with them to another port.
type guard struct {
	next     http.RoundTripper
	hasLogin bool
}

var errPlainHTTP = errors.New("plain HTTP is allowed only on loopback")

func (g guard) RoundTrip(request *http.Request) (*http.Response, error) {
	first := request
	for first.Response != nil {
		first = first.Response.Request
	}
	from, to := first.URL, request.URL
	isElsewhere := to.Scheme != from.Scheme || to.Host != from.Host
	isPlain := to.Scheme != "https" && !isLoopback(to)
	// Registries leave blobs to object stores. A blob has a digest, so it needs no TLS.
	isStoredBlob := isElsewhere && strings.Contains(from.Path, "/blobs/sha")
	leadsInward := net.ParseIP(to.Hostname()).IsLinkLocalUnicast() || (isLoopback(to) && !isLoopback(from))
	hasLoginInBody := request.Method != http.MethodGet
	if isPlain && !isStoredBlob {
		return nil, errPlainHTTP
	}
	if isElsewhere && (leadsInward || hasLoginInBody) {
		return nil, fmt.Errorf("its redirect to %s is unsafe", to.Host)
	}
	hidesLogin := isElsewhere && g.hasLogin
	if hidesLogin {
		request = request.Clone(request.Context())
		request.Header.Del("Authorization")
	}
	response, err := g.next.RoundTrip(request)
	if err != nil {
		return nil, networkError{err}
	}
	if hidesLogin {
		response.Header.Del("WWW-Authenticate") // only the registry may name a token service
	}
	response.Body = networkBody{response.Body}
	return response, nil
}

func isLoopback(address *url.URL) bool {
	return address.Hostname() == "localhost" || net.ParseIP(address.Hostname()).IsLoopback()
}
