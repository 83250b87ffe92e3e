package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestUpgrade_ClusterLog: servers of the release cannot show their log, but their files can be
// read. Upgraded servers show it under the old rules too.
func TestUpgrade_ClusterLog(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := releasedCluster(t)
	c.succeeds("world", "create", "early", "--procs", "1")
	c.refuses("the servers are too old for this command", "cluster", "log")
	c.RequireConverged()
	s := c.follower()
	require.Zero(t, s.Stop())
	require.Regexp(t, `upsert-world +early`, c.succeeds("cluster", "log", "--data-dir", s.Dir))
	s.Start()
	c.WaitReady()
	c.roll(Binary(t))
	require.Regexp(t, `upsert-world +early`, c.succeeds("cluster", "log"))
}
