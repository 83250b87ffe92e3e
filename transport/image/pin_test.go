package image

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

var someDigest = "sha256:" + strings.Repeat("a", 64)

// publicImage returns a registry that this process trusts, and the name of an image in it.
func publicImage(t *testing.T) (*it.Registry, string) {
	registry := it.StartPublicRegistry(t)
	registry.Setenv(t)
	return registry, registry.Push(t, "lab/train:1", it.Image(t, it.Config{}))
}

func mustPin(t *testing.T, name string) Pinned {
	t.Helper()
	pinned, err := Pin(t.Context(), name)
	require.NoError(t, err)
	return pinned
}

func requireRefusal(t *testing.T, name, text string) error {
	t.Helper()
	_, err := Pin(t.Context(), name)
	require.ErrorContains(t, err, text)
	require.ErrorContains(t, err, fmt.Sprintf("image %q: ", name))
	require.ErrorContains(t, err, "; ", "it has a remedy")
	require.NotContains(t, err.Error(), it.Password)
	return err
}

func TestPin_RealRegistry(t *testing.T) {
	registry := it.StartRegistry(t)
	registry.Setenv(t)
	windows := it.ImageFor(t, "windows/amd64", it.Config{})
	index := it.Index(t, windows, it.ImageFor(t, "linux/mips", it.Config{}))
	name := registry.Push(t, "lab/train:1", index)
	digest, err := index.Digest()
	require.NoError(t, err)

	for _, spelling := range []string{name, "docker://" + name, "me@example.org@" + registry.Host + "#lab/train:1"} {
		pinned := mustPin(t, spelling)
		require.Equal(t, name, pinned.Image.Name)
		require.Equal(t, digest.String(), pinned.Image.Digest)
		require.True(t, pinned.NeedsCredentials)
	}
	requireRefusal(t, name+"0", "does not have it")
	requireRefusal(t, registry.Push(t, "lab/train:single", windows), `built for "windows/amd64"`)
	requireRefusal(t, registry.Push(t, "lab/train:index", it.Index(t, windows)), `built for "windows/amd64"`)

	t.Setenv("DOCKER_CONFIG", it.Login(t, registry.Host, it.Password+"x"))
	require.ErrorIs(t, requireRefusal(t, name, "with your login"), ErrDenied)
	t.Setenv("DOCKER_CONFIG", it.Login(t, "other.invalid", it.Password))
	require.ErrorIs(t, requireRefusal(t, name, "without a login"), ErrDenied)
}

func TestPin_DigestNeedsNoRegistry(t *testing.T) {
	registry, name := publicImage(t)
	registry.Intercept(func(http.ResponseWriter, *http.Request, http.Handler) { t.Error("Pin has sent a request") })
	t.Setenv("DOCKER_CONFIG", it.Login(t, registry.Host, it.Password))
	pinned := mustPin(t, name+"@"+someDigest)
	require.Equal(t, someDigest, pinned.Image.Digest)
	stored := fmt.Sprintf(`{"registry": %q, "username": "alice", "password": %q}`, registry.Host, it.Password)
	require.JSONEq(t, stored, string(pinned.Credentials))
}

func TestPin_HungRegistrySuggestsADigest(t *testing.T) {
	registry, name := publicImage(t)
	registry.Intercept(func(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() })
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := Pin(ctx, name)
	require.ErrorContains(t, err, "add the digest")
}

func TestPin_Authorities(t *testing.T) {
	registry, name := publicImage(t)
	t.Setenv("SSL_CERT_FILE", "")
	defer func(dir string) { certificatesDir = dir }(certificatesDir)
	certificatesDir = t.TempDir()
	require.NotErrorIs(t, requireRefusal(t, name, registry.Host+"/ca.crt"), ErrUnavailable)
	require.NoError(t, os.Symlink(filepath.Dir(registry.CertFile), filepath.Join(certificatesDir, registry.Host)))
	mustPin(t, name)
}

func TestPin_InvalidNames(t *testing.T) {
	registry, _ := publicImage(t)
	otherHash := "/lab@sha512:" + strings.Repeat("a", 128)
	for _, rest := range []string{"/Upper", "/a b", "/lab@sha256:12", "//lab", otherHash} {
		requireRefusal(t, registry.Host+rest, "the name is invalid")
	}
	for _, name := range []string{"", "https://example.invalid/lab", "oci-archive:/a/b"} {
		_, err := parseReference(name)
		require.Error(t, err, name)
	}
	require.Equal(t, "storage:443/lab", standardName("storage#lab"))
	require.False(t, IsPath("lab/train:1.tar"))
}

func TestPin_Paths(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	write := func(content string) {
		require.NoError(t, os.WriteFile("a.sqsh", []byte(content), 0o644))
		require.NoError(t, os.Chmod("a.sqsh", 0o644))
		require.NoError(t, os.Chtimes("a.sqsh", it.Modified, it.Modified))
	}
	write("one" + strings.Repeat("0123456", 1<<20))
	file, tree := mustPin(t, "a.sqsh").Image, mustPin(t, ".").Image
	require.Equal(t, filepath.Join(dir, "a.sqsh"), file.Name)
	// Stored jobs have such fingerprints, so these two must never change.
	require.Equal(t, "sha256:867aab44c7a232ac9de508dd7ffb7e3216d08a71e5dbc6c7b8f48b0d1f62eecc", file.Digest)
	require.Equal(t, "sha256:6789cccc30ff1059e657c4626af8885fc9f39ed7a962469c7fabc1f01e582011", tree.Digest)

	write("two" + strings.Repeat("0123456", 1<<20))
	require.NotEqual(t, file.Digest, mustPin(t, "a.sqsh").Image.Digest)
	write("three")
	require.NotEqual(t, tree.Digest, mustPin(t, ".").Image.Digest)

	requireRefusal(t, "./missing", "no such file")
	require.NoError(t, syscall.Mkfifo("a pipe", 0o600))
	requireRefusal(t, "./a pipe", "neither a file nor a directory")
	requireRefusal(t, "a pipe", "write ./a pipe")
}

func TestPin_BoundsTheFilesOfADirectory(t *testing.T) {
	defer func(files int) { maxWalkedFiles = files }(maxWalkedFiles)
	maxWalkedFiles = 3
	dir := t.TempDir()
	require.NoError(t, os.MkdirAll(dir+"/a/b/c", 0o755))
	mustPin(t, dir)
	require.NoError(t, os.Mkdir(dir+"/d", 0o755))
	requireRefusal(t, dir, "more than 3 files")
}

func TestApply_ReplacesImageAndCredentials(t *testing.T) {
	exec := &musterv1.Exec{
		Image:   &musterv1.Image{Name: "old", Mounts: []*musterv1.Mount{{Source: "/data"}}},
		Secrets: []*musterv1.SecretVariable{{Name: environ.ImageCredentials}, {Name: "Z"}},
	}
	Pinned{Image: &musterv1.Image{Name: "private"}, Credentials: []byte("new")}.Apply(exec)
	require.Len(t, exec.Secrets, 2)
	require.Equal(t, "new", string(exec.Secrets[0].Value))
	Pinned{Image: &musterv1.Image{Name: "public"}}.Apply(exec)
	require.Len(t, exec.Secrets, 1)
	require.Equal(t, "public", exec.Image.Name)
	require.Len(t, exec.Image.Mounts, 1)
}

func TestParseMount(t *testing.T) {
	t.Chdir("/")
	for text, want := range map[string]string{
		"/a": "/a  false", "a/:ro": "/a  true", "/a:/b/": "/a /b false", "/a:/b:rw": "/a /b false", "ro": "/ro  false",
	} {
		mount, err := ParseMount(text)
		require.NoError(t, err)
		require.Equal(t, want, fmt.Sprintf("%s %s %t", mount.Source, mount.Target, mount.ReadOnly))
	}
	for _, text := range []string{"", ":ro", "/a:", "/a:b", "/a:/b:z", "/a:/b:/c:ro"} {
		_, err := ParseMount(text)
		require.Error(t, err, text)
	}
}

func TestPin_WaitsForABusyRegistry(t *testing.T) {
	registry, name := publicImage(t)
	registry.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		registry.Intercept(nil)
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	began := time.Now()
	mustPin(t, name)
	require.GreaterOrEqual(t, time.Since(began), time.Second)
}

func TestRetryAfter(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"7": 7 * time.Second, "-1": 0, "soon": 0, strings.Repeat("9", 30): maxRetryAfter,
		"Thu, 01 Jan 2026 00:02:00 GMT": 2 * time.Minute, "Wed, 31 Dec 2025 00:00:00 GMT": 0,
	} {
		require.Equal(t, want, retryAfterOf(http.Header{"Retry-After": {text}, "Date": {"Thu, 01 Jan 2026 00:00:00 GMT"}}), text)
	}
}
