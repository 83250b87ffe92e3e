package process

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// TestStats reads the curves of a job that has restarted and ended, from a new agent. Rank 1 writes
// no output, and rank 0 saves just before it fails.
func TestStats(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, state := startHost(t, c, "a")
	dir := c.create(t, "w", 2, `
[ $RANK = 1 ] || echo hello
until [ -e $DIR/end$MUSTER_ATTEMPT.$RANK ]; do echo $((step += 1)) >$MUSTER_PROGRESS; sleep 0.1; done
[ $MUSTER_ATTEMPT = 2 ] || { printf x >$MUSTER_PROGRESS.saves; exit 1; }`, "--restart", "all")
	awaitFiles := func(n int) {
		c.Eventually("the files of the series", func() bool {
			files, _ := filepath.Glob(filepath.Join(string(state), "logs", "w", "*", "*.series"))
			return len(files) == n
		})
	}
	awaitFiles(2)
	require.Contains(t, c.must("stats", "w", "--rank", "1"), "w: 1 rank, ")
	touch(t, dir, "end1.0")
	awaitFiles(4)
	touch(t, dir, "end2.0")
	touch(t, dir, "end2.1")
	c.wait(t, 0, "w", "completed")
	a.Kill()
	startHost(t, c, "a", "--state-dir", string(state))

	stats := &musterv1.StatsResponse{}
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		_, out, errs := c.Muster("stats", "w", "-o", "json")
		require.NoError(t, protojson.Unmarshal([]byte(out), stats), errs)
		require.Empty(t, stats.Notes)
	}, patience, 100*time.Millisecond)
	require.Len(t, stats.Attempts, 2)
	require.Len(t, stats.Saves, 1)
	require.Len(t, stats.Curves, 3, "steps, processors and memory")
	require.Len(t, stats.Curves[0].Lines, 2)
	restart := (stats.Attempts[1].UnixMs - stats.FromUnixMs) / stats.IntervalMs
	for _, line := range stats.Curves[0].Lines {
		require.Positive(t, slices.Max(line.Values[:restart]), "%v", line)
		require.Positive(t, slices.Max(line.Values[restart+1:]), "%v", line)
	}
	require.Regexp(t, `(?s)steps a second: .*└─*1[─s]+2─.*rank 1 `, c.must("stats", "w"))
	require.Equal(t, "[0] hello", c.must("logs", "w"))
}
