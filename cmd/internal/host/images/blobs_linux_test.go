package images

import (
	"flag"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
	"muster/transport/image"
)

var baseMiB = flag.Int64("base-mib", 2, "size of the layer that two tags share")

func TestPull_TransfersEachLayerOnceForEachOwner(t *testing.T) {
	size := *baseMiB << 20
	registry := it.StartRegistry(t)
	registry.Setenv(t)
	proxy := registry.StartRoughProxy(t, size/7)
	t.Setenv("DOCKER_CONFIG", it.Login(t, proxy.Host, it.Password))
	weights, err := os.Create(filepath.Join(t.TempDir(), "weights"))
	require.NoError(t, err)
	_, err = io.CopyN(weights, rand.NewChaCha8([32]byte{}), size)
	require.NoError(t, err)
	require.NoError(t, weights.Close())
	base := it.Layer(t, it.FromHost(t, "weights", weights.Name())...)
	baseBytes, err := base.Size()
	require.NoError(t, err)

	l := &Local{Dir: t.TempDir(), Transient: true}
	s := Open(l, Host{}, hclog.NewNullLogger())
	defer s.Close()
	transferred := func(owner, tag string) int64 {
		registry.Push(t, "lab:"+tag, it.Image(t, it.Config{}, base, it.Layer(t, it.File("tag", tag))))
		pinned, err := image.Pin(t.Context(), proxy.Host+"/lab:"+tag)
		require.NoError(t, err)
		proxy.Bytes.Store(0)
		proxy.Manifests.Store(0)
		source := Source{Image: pinned.Image, Credentials: pinned.Credentials, Owner: owner}
		require.NoError(t, s.fetch(t.Context(), Request{Source: source}))
		entry := l.path(cacheDir, source.CacheKey())
		unpacked, err := os.Stat(filepath.Join(entry, rootfsDir, "weights"))
		require.NoError(t, err)
		require.Equal(t, size, unpacked.Size())
		require.LessOrEqual(t, proxy.Manifests.Load(), int64(1))
		evict(entry)
		t.Logf("tag %s of %s: %d bytes", tag, owner, proxy.Bytes.Load())
		return proxy.Bytes.Load()
	}
	const smallParts = 2000
	require.InDelta(t, baseBytes, transferred("ann", "1"), smallParts)
	require.InDelta(t, 0, transferred("ann", "2"), smallParts)
	require.Zero(t, transferred("ann", "2"), "not even the manifest")
	require.InDelta(t, baseBytes, transferred("bob", "2"), smallParts)

	l.Bound = uint64(size * 3 / 2) // the image fits, but not beside its layer
	require.InDelta(t, baseBytes, transferred("cy", "1"), smallParts, "a pull still keeps what it has")
	require.InDelta(t, baseBytes, transferred("cy", "2"), smallParts, "the layer has yielded")
}
