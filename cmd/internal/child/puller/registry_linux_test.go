package puller

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
)

func TestPull_RealRegistry(t *testing.T) {
	registry := it.StartRegistry(t)
	registry.Setenv(t)
	config := it.Config{Env: []string{"A=b"}, Entrypoint: []string{"run"}, Cmd: []string{"it"}, WorkingDir: "/app"}
	img := it.Image(t, config,
		it.Layer(t, it.File("first", "shared"), it.HardLink("second", "first"), it.File("dir/old", "")),
		it.ZstdLayer(t, it.HardLink("third", "first"), it.File("dir/new", "new"), it.File("dir/"+opaqueMarker, "")),
		it.PlainLayer(t, it.File(".wh.first", "")))
	foreign, newer := it.ImageFor(t, "linux/mips", config), it.ImageFor(t, "linux/"+runtime.GOARCH+"/v9", config)
	r := request(t, registry.Push(t, "lab/train:1", it.Index(t, foreign, newer, img)))
	movedTag := registry.Push(t, "lab/train:1", foreign)

	var latest progress
	r.Progress = func(done, total uint64) { latest = progress{done, total} }
	require.Equal(t, Result{config.Env, config.Entrypoint, config.Cmd, "/app", 4 * blockBytes, 5}, mustPull(t, r))
	require.Equal(t, listing{"second": "shared", "third": "shared", "dir": "/", "dir/new": "new"}, list(t, r.Dir))
	require.Equal(t, stat(t, r.Dir, "second").Ino, stat(t, r.Dir, "third").Ino)
	require.Positive(t, latest.Done)
	require.Equal(t, latest.Total, latest.Done)

	requireRefusal(t, request(t, movedTag), `built for "linux/mips", and not for linux/`+runtime.GOARCH)
	others := it.Index(t, foreign, it.ImageFor(t, "linux/arm/v5", config), it.ImageFor(t, "unknown/unknown", config))
	r = request(t, registry.Push(t, "lab/train:2", others))
	requireRefusal(t, r, `built for "linux/mips, linux/arm/v5"`)
	r.Credentials = bytes.ReplaceAll(r.Credentials, []byte(it.Password), []byte("wrong"))
	require.ErrorIs(t, requireRefusal(t, r, "docker login"), ErrDenied)
}

// withLayerFrom returns a request for a private image with one layer, which a handler serves.
func withLayerFrom(t *testing.T, file it.Entry, handler http.HandlerFunc) Request {
	registry, layer := publicRegistry(t), it.PlainLayer(t, file)
	t.Setenv("DOCKER_CONFIG", it.Login(t, registry.Host, it.Password))
	r := request(t, registry.Push(t, "lab:1", it.Image(t, it.Config{}, layer)))
	digest, err := layer.Digest()
	require.NoError(t, err)
	registry.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, digest.Hex) {
			next = handler
		}
		it.RequireLogin(w, r, next)
	})
	return r
}

func TestPull_FailingRegistry(t *testing.T) {
	for status, isTemporary := range map[int]bool{403: false, 404: false, 429: true, 503: true} {
		r := withLayerFrom(t, it.File("a", ""), func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		err := requireRefusal(t, r, http.StatusText(status))
		require.Equal(t, isTemporary, err.(*failure).Is(ErrUnavailable), status)
	}
}

func TestPull_VerifiesDigests(t *testing.T) {
	forged := it.Tar(t, it.File("a", "wrong"))
	r := withLayerFrom(t, it.File("a", "right"), func(w http.ResponseWriter, _ *http.Request) { w.Write(forged) })
	requireRefusal(t, r, "does not match the digest")

	archive := read(t, it.DockerArchive(t, imageOf(t, it.File("a", "right"))))
	r = request(t, save(t, bytes.ReplaceAll(archive, []byte("right"), []byte("wrong"))))
	requireRefusal(t, r, "does not match the digest")

	registry := publicRegistry(t)
	r = request(t, registry.Push(t, "lab:1", imageOf(t)))
	for cause, manifest := range map[string]string{"does not match the digest": "{}", "exceeds 1 MiB": noise(2 << 20)} {
		registry.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { fmt.Fprint(w, manifest) })
		requireRefusal(t, r, cause)
	}
}

// cutWriter ends its connection after some bytes.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	if w.left <= 0 {
		panic(http.ErrAbortHandler)
	}
	w.left -= len(p)
	return w.ResponseWriter.Write(p)
}

func TestPull_CutTransfer(t *testing.T) {
	file := it.File("a", noise(pieceBytes+1))
	layer := it.Tar(t, file)
	cutAfter := func(size int, hasRanges bool) Request {
		return withLayerFrom(t, file, func(w http.ResponseWriter, r *http.Request) {
			if !hasRanges {
				r.Header.Del("Range")
			}
			http.ServeContent(&cutWriter{w, size}, r, "", time.Time{}, bytes.NewReader(layer))
		})
	}
	r := cutAfter(100_000, true)
	mustPull(t, r)
	require.True(t, file.Content == list(t, r.Dir)["a"])
	require.ErrorIs(t, requireRefusal(t, cutAfter(1500_000, false), "was cut"), ErrUnavailable)
	require.ErrorIs(t, requireRefusal(t, cutAfter(0, true), "unavailable"), ErrUnavailable)
}

func TestPull_CutCompressedLayerIsWorthAnotherTry(t *testing.T) {
	registry, file := publicRegistry(t), it.File("a", noise(300_000))
	withGzip := request(t, registry.Push(t, "lab:gzip", it.Image(t, it.Config{}, it.Layer(t, file))))
	withZstd := request(t, registry.Push(t, "lab:zstd", it.Image(t, it.Config{}, it.ZstdLayer(t, file))))
	registry.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		w.Header().Set("Content-Length", fmt.Sprint(whole.Body.Len()))
		w.Write(whole.Body.Next(200_000))
	})
	require.ErrorIs(t, requireRefusal(t, withGzip, "was cut"), ErrUnavailable)
	require.ErrorIs(t, requireRefusal(t, withZstd, "was cut"), ErrUnavailable)
}

func TestPull_CredentialsStayWithTheRegistry(t *testing.T) {
	file := it.File("a", "stored elsewhere")
	layer := it.Tar(t, file)
	var visits atomic.Int32
	store := it.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		visits.Add(1)
		assert.Empty(t, r.Header.Get("Authorization"))
		w.Write(layer)
	})
	mustPull(t, withLayerFrom(t, file, http.RedirectHandler(store.URL, http.StatusTemporaryRedirect).ServeHTTP))

	foreign := mutate.Addendum{
		Layer: static.NewLayer(layer, types.DockerForeignLayer), URLs: []string{store.URL},
		MediaType: types.DockerForeignLayer,
	}
	img, err := mutate.Append(imageOf(t), foreign)
	require.NoError(t, err)
	requireRefusal(t, request(t, publicRegistry(t).Push(t, "lab:1", img)), "does not have it")
	require.EqualValues(t, 1, visits.Load())
}

func TestPull_UsesTheProxy(t *testing.T) {
	var target atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target.Store(r.Host)
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	t.Setenv("DOCKER_CONFIG", it.Login(t, "registry.invalid", it.Password))
	r := request(t, "registry.invalid/lab@sha256:"+strings.Repeat("a", 64))
	t.Setenv("HTTPS_PROXY", proxy.URL)
	t.Setenv("NO_PROXY", "localhost")
	require.ErrorIs(t, requireRefusal(t, r, "Bad Gateway"), ErrUnavailable)
	require.Equal(t, "registry.invalid:443", target.Load())
}
