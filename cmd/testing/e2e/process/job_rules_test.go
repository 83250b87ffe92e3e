package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func wordsIn(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name)) // the program may not have written it yet
	return strings.Join(strings.Fields(string(text)), " ")
}

func TestJob_IsRequeuedOrGivenUp(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, dir := New(t), t.TempDir()
	startHost(t, c, "a")
	c.succeeds("submit", "--name", "long", "--time", "1s", "--requeue-at-limit", "2", "--", "sleep", "600")
	c.succeeds("submit", "--name", "typo", "--array", "0-999%1", "--max-failed", "2", "--env", "DIR="+dir,
		"--", "sh", "-c", "echo $MUSTER_ARRAY_INDEX >>$DIR/ran; exit 1")
	c.succeeds("cluster", "transfer-leader")
	require.Contains(t, c.wait(t, 1, "long", "completed"), "reached its time limit")
	require.Contains(t, c.history("long"), "it is requeued (2 of 2)")
	c.shows("gave up after 2 of 1,?000 tasks failed", "job", "get", "typo")
	require.Equal(t, "0 1", wordsIn(dir, "ran"))
	c.RequireConverged()
}
