package process

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// TestBootGrace_OnlyAnUncachedImageNeedsItsFile: the file of an image is gone when a host returns.
func TestBootGrace_OnlyAnUncachedImageNeedsItsFile(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	cached := imagetest.OCIArchive(t, imagetest.Busybox(t, "cached"))
	uncached := imagetest.OCIArchive(t, imagetest.Busybox(t, "uncached"))
	c := OneServer(t, "--lease", "10s")
	agent, _ := startImageHost(t, c, "a")
	c.succeeds("submit", "--name", "cached", "--wait", "--cwd", "/", "--image", cached, "--", "true")
	c.succeeds("submit", "--name", "uncached", "--hold", "--cwd", "/", "--image", uncached, "--", "true")
	require.NoError(t, os.Remove(cached))
	require.NoError(t, os.Rename(uncached, uncached+".away"))
	require.Zero(t, agent.Stop())
	agent.Again()
	c.joined(agent)

	c.succeeds("again", "cached")
	c.succeeds("wait", "cached", "--timeout", "30s")

	c.succeeds("release", "uncached")
	c.shows(`has just started.*image ".*" does not exist yet`, "explain", "uncached")
	require.NoError(t, os.Rename(uncached+".away", uncached))
	c.succeeds("wait", "uncached", "--timeout", "1m")
}
