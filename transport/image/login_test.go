package image

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
)

func TestMain(m *testing.M) {
	_, _ = x509.SystemCertPool() // Go loads it once, and must not see the SSL_CERT_FILE of a test
	os.Exit(m.Run())
}

func setDockerConfig(t *testing.T, format string, args ...any) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.json"), fmt.Appendf(nil, format, args...), 0o600))
	t.Setenv("DOCKER_CONFIG", dir)
}

func TestLogin_FromAHelper(t *testing.T) {
	registry, name := publicImage(t)
	setDockerConfig(t, `{"credHelpers": {%q: "test"}}`, registry.Host)
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	require.Nil(t, mustPin(t, name).Credentials, "a public image needs no helper")
	registry.Intercept(it.RequireLogin)
	requireRefusal(t, name, "docker-credential-test")

	script := fmt.Appendf(nil, "#!/bin/sh\necho '{\"Username\": %q, \"Secret\": %q}'\n", it.User, it.Password)
	require.NoError(t, os.WriteFile(filepath.Join(bin, "docker-credential-test"), script, 0o700))
	require.True(t, mustPin(t, name).NeedsCredentials)

	registry.Intercept(nil)
	public := mustPin(t, name)
	require.False(t, public.NeedsCredentials)
	require.NotNil(t, public.Credentials)
	require.True(t, public.LoginExpires())
}

func TestLogin_OfEnrootAndApptainer(t *testing.T) {
	registry, name := publicImage(t)
	registry.Intercept(it.RequireLogin)
	for _, variable := range []string{"XDG_CONFIG_HOME", "ENROOT_CONFIG_PATH", "APPTAINER_CONFIGDIR", "SINGULARITY_CONFIGDIR"} {
		t.Setenv(variable, "")
	}
	t.Setenv("KEY", it.Password)
	const enroot = ".config/enroot/.credentials"
	const entries = "# machine 127.0.0.1 login old password old\nmachine other.invalid login b password c\n" +
		"machine 127.0.0.1 login alice password "
	auths := func(key string) string {
		return fmt.Sprintf(`{"auths": {%q: {"username": "alice", "password": %q}}}`, key, it.Password)
	}
	for content, file := range map[string]string{
		entries + it.Password + "\r\n":    enroot,
		entries + "$(echo $KEY)\n":        enroot,
		auths(registry.Host):              ".apptainer/docker-config.json",
		auths("https://" + registry.Host): ".singularity/docker-config.json",
	} {
		t.Setenv("HOME", t.TempDir())
		file = filepath.Join(os.Getenv("HOME"), file)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		pinned := mustPin(t, name)
		require.True(t, pinned.NeedsCredentials, content)
		require.False(t, pinned.LoginExpires())
		require.Nil(t, mustPin(t, "third.invalid/lab@"+someDigest).Credentials)
	}
}

func TestLogin_ExpiredFailsOnlyAPrivateImage(t *testing.T) {
	registry, name := publicImage(t)
	t.Setenv("DOCKER_CONFIG", it.Login(t, registry.Host, "expired"))
	pinned := mustPin(t, name)
	read := func() error {
		repository, err := NewRepository(pinned)
		require.NoError(t, err)
		defer repository.Close()
		_, err = repository.Read(t.Context())
		return err
	}
	registry.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Authorization") == "" {
			next.ServeHTTP(w, r)
		} else {
			it.RequireLogin(w, r, next)
		}
	})
	require.NoError(t, read())
	registry.Intercept(it.RequireLogin)
	require.Regexp(t, "with your login.*muster again", read())
}

func TestLogin_IsBoundToItsRegistry(t *testing.T) {
	own, ownName := publicImage(t)
	other, otherName := publicImage(t)
	own.Intercept(it.RequireLogin)
	other.Intercept(it.RequireLogin)
	t.Setenv("DOCKER_CONFIG", it.Login(t, own.Host, it.Password))
	pinned := mustPin(t, ownName)

	pinned.Image.Name = otherName
	repository, err := NewRepository(pinned)
	require.NoError(t, err)
	defer repository.Close()
	_, err = repository.Read(t.Context())
	require.ErrorIs(t, err, ErrDenied)
}

// challenge names a token service. The library accepts no private address there, but a name.
func challenge(w http.ResponseWriter, service *httptest.Server) {
	realm := strings.Replace(service.URL, "127.0.0.1", "localhost", 1)
	w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="%s/token"`, realm))
	w.WriteHeader(http.StatusUnauthorized)
}

func servePlain(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server
}

func TestLogin_ReachesOnlyTheRegistryAndItsTokenService(t *testing.T) {
	const index = `{"manifests": [{"platform": {"os": "linux"}}]}`
	for redirected, works := range map[string]bool{"/v2/": false, "/token": false, "/v2/lab/manifests/1": true} {
		for _, login := range []string{`"username": "alice", "password": %q`, `"identitytoken": %q`} {
			var visits atomic.Int32
			var stranger *httptest.Server
			stranger = servePlain(t, func(w http.ResponseWriter, r *http.Request) {
				visits.Add(1)
				assert.Empty(t, r.Header.Get("Authorization"), redirected)
				assert.Empty(t, r.FormValue("refresh_token"), redirected)
				if works {
					fmt.Fprint(w, index)
				} else {
					challenge(w, stranger)
				}
			})
			var service *httptest.Server
			handler := func(w http.ResponseWriter, r *http.Request) {
				_, password, _ := r.BasicAuth()
				hasToken := r.Header.Get("Authorization") == "Bearer granted"
				switch {
				case r.URL.Path == redirected && (hasToken || !works):
					_, port, _ := strings.Cut(stranger.Listener.Addr().String(), ":")
					host, _, _ := strings.Cut(r.Host, ":")
					http.Redirect(w, r, "http://"+host+":"+port+r.URL.Path, http.StatusTemporaryRedirect)
				case r.URL.Path == "/token" && password+r.FormValue("refresh_token") == it.Password:
					fmt.Fprint(w, `{"token": "granted"}`)
				default:
					challenge(w, service)
				}
			}
			service = servePlain(t, handler)
			host := servePlain(t, handler).Listener.Addr().String()
			setDockerConfig(t, `{"auths": {%q: {`+login+`}}}`, host, it.Password)
			_, err := Pin(t.Context(), host+"/lab:1")
			require.Equal(t, works, err == nil, "%s: %v", redirected, err)
			require.Positive(t, visits.Load())
		}
	}
}

func TestLogin_IsInNoError(t *testing.T) {
	registry, name := publicImage(t)
	t.Setenv("DOCKER_CONFIG", it.Login(t, registry.Host, it.Password))
	for _, status := range []int{200, 400, 401, 500} {
		registry.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			if r.URL.Path != "/token" {
				w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="https://%s/token"`, r.Host))
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"errors": [{"message": %q}]}`, it.Password)
		})
		requireRefusal(t, name, "registry")
	}
}

// noNetwork answers all requests itself.
type noNetwork struct{}

func (noNetwork) RoundTrip(*http.Request) (*http.Response, error) {
	return httptest.NewRecorder().Result(), nil
}

func TestGuard_PlainHTTPAndRedirects(t *testing.T) {
	const blob = "https://registry.invalid/v2/lab/blobs/sha256:0"
	for _, test := range []struct {
		from, to  string
		isAllowed bool
	}{
		{"", "http://127.0.0.1:5000/v2/", true},
		{"", "http://192.0.2.1/v2/", false},
		{"", "http://registry.localhost/v2/", false},
		{"https://registry.invalid/v2/", "http://registry.invalid/v2/", false},
		{blob, "http://store.invalid/0", true},
		{blob, "http://127.0.0.1/0", false},
	} {
		request := httptest.NewRequest(http.MethodGet, test.to, nil)
		if test.from != "" {
			request.Response = &http.Response{Request: httptest.NewRequest(http.MethodGet, test.from, nil)}
		}
		_, err := guard{next: noNetwork{}, hasLogin: true}.RoundTrip(request)
		require.Equal(t, test.isAllowed, err == nil, "%+v", test)
	}
}
