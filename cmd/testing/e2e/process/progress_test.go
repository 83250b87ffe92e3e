package process

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Neither a slow start nor an unreadable progress file ends a rank, and explain reports both.
func TestProgress_WarnsAndKillsNobody(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	host, _ := startHost(t, c, "a")
	defer host.Stop()
	dir := c.create(t, "w", 1, `
		await() { until [ -e $DIR/$1 ]; do sleep 0.1; done; }
		await garbage; echo "45% done" >$MUSTER_PROGRESS; await end; sleep 2`,
		"--hang-after", "1s", "--on-hang", "restart", "--restart", "all", "--max-restarts", "0")
	explains := func(text string) {
		c.Eventually(text, func() bool { return strings.Contains(c.must("explain", "w"), text) })
	}
	explains("note: rank 0 on a has reported no step for ")
	require.Contains(t, c.must("explain", "w"), "start=")
	touch(t, dir, "garbage")
	explains(`note: rank 0 on a has a progress file that cannot be read, so no hang is detected: its last line is "45% done"; write STEP`)
	touch(t, dir, "end")
	c.wait(t, 0, "w", "completed")
	require.Equal(t, 2, strings.Count(c.must("explain", "w"), "rank 0 stalled: on a: "))
}
