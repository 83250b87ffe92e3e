package imagetest

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"muster/cmd/testing/need"
)

// The login of all registries.
const (
	User     = "alice"
	Password = "password-of-the-test-registry"
)

// Registry listens on loopback with TLS until the test ends. All have the certificate of httptest.
type Registry struct {
	Host         string // with the port
	CertFile     string // for SSL_CERT_FILE
	DockerConfig string // for DOCKER_CONFIG

	client      *http.Client
	interceptor atomic.Pointer[Interceptor]
}

// Interceptor answers a request itself, or passes it to the registry.
type Interceptor func(w http.ResponseWriter, r *http.Request, registry http.Handler)

// Serve starts a TLS server with the certificate of the registries.
func Serve(t testing.TB, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server
}

// StartPublicRegistry starts a registry in this process. It needs no tool and no login.
func StartPublicRegistry(t testing.TB) *Registry {
	r := &Registry{DockerConfig: filepath.Dir(publicFile(t, "config.json", []byte("{}")))}
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := Serve(t, func(w http.ResponseWriter, request *http.Request) {
		if intercept := r.interceptor.Load(); intercept != nil && *intercept != nil {
			(*intercept)(w, request, handler)
		} else {
			handler.ServeHTTP(w, request)
		}
	})
	r.Host = server.Listener.Addr().String()
	r.trust(t, server)
	return r
}

// Intercept passes all further requests of a public registry to f; nil ends that.
func (r *Registry) Intercept(f Interceptor) { r.interceptor.Store(&f) }

// RequireLogin is an Interceptor that demands User and Password.
func RequireLogin(w http.ResponseWriter, r *http.Request, registry http.Handler) {
	if user, password, _ := r.BasicAuth(); user != User || password != Password {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	registry.ServeHTTP(w, r)
}

const registryConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: %q}}
http: {addr: %q, tls: {certificate: %q, key: %q}}
auth: {htpasswd: {realm: test, path: %q}}
`

// StartRegistry starts Debian's docker-registry, which demands the login, or skips the test.
func StartRegistry(t testing.TB) *Registry {
	need.Command(t, "install docker-registry", "docker-registry", "--version")
	addresses, err := need.FreeAddresses(1)
	require.NoError(t, err)
	r := &Registry{Host: addresses[0], DockerConfig: Login(t, addresses[0], Password)}
	model := Serve(t, http.NotFound)
	r.trust(t, model)
	key, err := x509.MarshalPKCS8PrivateKey(model.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	keyFile := publicFile(t, "key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	hash, err := bcrypt.GenerateFromPassword([]byte(Password), bcrypt.MinCost)
	require.NoError(t, err)
	users := publicFile(t, "htpasswd", fmt.Appendf(nil, "%s:%s\n", User, hash))
	config := fmt.Appendf(nil, registryConfig, t.TempDir(), r.Host, r.CertFile, keyFile, users)

	server := exec.Command("docker-registry", "serve", publicFile(t, "config.yml", config))
	server.Env = []string{"OTEL_TRACES_EXPORTER=none"}
	var output strings.Builder
	server.Stderr = &output
	require.NoError(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
		if t.Failed() {
			t.Logf("docker-registry: %.1000s", &output)
		}
	})
	require.Eventually(t, func() bool {
		response, err := r.client.Get("https://" + r.Host + "/v2/")
		return err == nil && response.Body.Close() == nil
	}, need.Patience, 10*time.Millisecond)
	return r
}

func (r *Registry) trust(t testing.TB, server *httptest.Server) {
	r.client = server.Client()
	certificate := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	r.CertFile = publicFile(t, "ca.crt", pem.EncodeToMemory(certificate))
}

// Login returns a directory for DOCKER_CONFIG in which User has a password for a registry.
func Login(t testing.TB, host, password string) string {
	auth := base64.StdEncoding.EncodeToString([]byte(User + ":" + password))
	return filepath.Dir(publicFile(t, "config.json", fmt.Appendf(nil, `{"auths": {%q: {"auth": %q}}}`, host, auth)))
}

// Push uploads an image or an index as "repository:tag", and returns its full name.
func (r *Registry) Push(t testing.TB, tag string, img remote.Taggable) string {
	reference, err := name.ParseReference(r.Host + "/" + tag)
	require.NoError(t, err)
	login := remote.WithAuth(&authn.Basic{Username: User, Password: Password})
	require.NoError(t, remote.Push(reference, img, login, remote.WithTransport(r.client.Transport)))
	return reference.String()
}

// Env returns the variables for a submitter. An agent needs only the first, SSL_CERT_FILE.
func (r *Registry) Env() []string {
	return []string{"SSL_CERT_FILE=" + r.CertFile, "DOCKER_CONFIG=" + r.DockerConfig}
}

// Setenv sets Env in this process until the test ends.
func (r *Registry) Setenv(t testing.TB) {
	for _, variable := range r.Env() {
		key, value, _ := strings.Cut(variable, "=")
		t.Setenv(key, value)
	}
}

func publicFile(t testing.TB, base string, content []byte) string {
	path := filepath.Join(PublicDir(t), base)
	require.NoError(t, os.WriteFile(path, content, 0o644))
	require.NoError(t, os.Chmod(path, 0o644))
	return path
}
