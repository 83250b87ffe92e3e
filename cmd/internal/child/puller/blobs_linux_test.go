package puller

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
)

func TestBlobs_DamageOrEvictionFailsNoPull(t *testing.T) {
	registry, file, dir := it.StartRegistry(t), it.File("a", noise(2*pieceBytes)), t.TempDir()
	registry.Setenv(t)
	require.NoError(t, os.Chmod(dir, 0o777))
	name := registry.Push(t, "lab:1", imageOf(t, file))
	kept := func() []string {
		paths, _ := filepath.Glob(dir + "/*")
		return paths
	}
	pull := func(evicts bool) {
		r := request(t, name)
		r.BlobDir = dir
		r.Reserve = func(bytes, _ uint64) error {
			for _, path := range kept() {
				if evicts && bytes > 0 { // in the middle of the layer
					require.NoError(t, os.Truncate(path, 0))
					require.NoError(t, os.RemoveAll(path)) // the child removes an emptied copy, too
				}
			}
			return nil
		}
		mustPull(t, r)
		require.True(t, file.Content == list(t, r.Dir)["a"])
	}
	pull(true)
	require.Empty(t, kept())
	pull(false)
	require.Len(t, kept(), 3)
	for _, path := range kept() {
		require.NoError(t, os.WriteFile(path, []byte("damaged"), 0o600))
	}
	pull(false)
	pull(true)
}
