package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// longLease is for tests in which no host may count as silent, however busy the machine is.
var longLease = []string{"--lease", "2m", "--delivery-timeout", "2m", "--grace", "1m"}

// TestClone_IsRejectedUntilItTakesOver: a second machine boots from a copy of a running host's
// disk.
func TestClone_IsRejectedUntilItTakesOver(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, longLease...)
	original, stateDir := startHost(t, c, "a", "--advertise", "127.0.0.1")
	dir := c.create(t, "train", 2, "echo $$ >$DIR/$RANK; exec sleep 1000")
	ranks := pids(t, c, dir, 2)
	key, err := os.ReadFile(filepath.Join(string(stateDir), "key"))
	require.NoError(t, err)
	copied := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(copied, "key"), key, 0o600))

	clone, _ := startHost(t, c, "a", "--advertise", "127.0.0.2", "--state-dir", copied)
	require.Equal(t, 1, clone.Ended())
	require.Regexp(t, `has a clone .* --take-over`, clone.Log())
	require.Regexp(t, `host a at \S*127\.0\.0\.1\S* has a clone at \S*127\.0\.0\.2`, c.must("alarm", "list"))
	c.wait(t, 0, "train", "live")
	require.True(t, alive(ranks[0]) && alive(ranks[1]), "the original keeps its ranks")

	successor, _ := startHost(t, c, "a", "--advertise", "127.0.0.2", "--state-dir", copied, "--take-over")
	require.Equal(t, 1, original.Ended())
	requireGone(t, c, ranks)
	require.NotContains(t, c.must("alarm", "list"), "clone")
	c.must("submit", "--name", "next", "--wait", "--", "printenv", "MASTER_ADDR")
	require.Equal(t, "127.0.0.2", c.must("logs", "next/0"))
	require.Zero(t, successor.Stop())
}
