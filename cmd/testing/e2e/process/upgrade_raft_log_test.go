package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestUpgrade_ClusterLog: this binary shows the log of the release from its servers, from their
// files, and after their upgrade.
func TestUpgrade_ClusterLog(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := releasedCluster(t)
	c.succeeds("world", "create", "early", "--procs", "1")
	require.Regexp(t, `upsert-world +early`, c.succeeds("cluster", "log"))
	c.RequireConverged()
	s := c.follower()
	require.Zero(t, s.Stop())
	require.Regexp(t, `upsert-world +early`, c.succeeds("cluster", "log", "--data-dir", s.Dir))
	s.Start()
	c.WaitReady()
	c.roll(Binary(t))
	require.Regexp(t, `upsert-world +early`, c.succeeds("cluster", "log"))
}
