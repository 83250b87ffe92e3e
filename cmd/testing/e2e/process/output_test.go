package process

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestOutput reads a world through the command line while it loses a rank, a machine and servers.
func TestOutput(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, dirA := startHost(t, c, "a", "--log-bytes", "400000")
	secret := os.Getenv("PATH")
	dir := c.create(t, "w", 2, `
await() { until [ -e $DIR/$1 ]; do sleep 0.05; done; sleep 0.02; }
echo "attempt $MUSTER_ATTEMPT has $PATH"
case $MUSTER_ATTEMPT.$RANK in
1.0) await one; echo two; await never;;
1.1) await fail; echo one; await two; echo three; exit 3;;
2.0) echo $PPID >$DIR/keeper0; seq 100000; exec sleep 1000;;
2.1) echo $PPID >$DIR/keeper1; echo last words; exec sleep 1000 3<$DIR/fail;;
esac`, "--restart", "all", "--secret-env", "PATH")
	shows := func(want string, args ...string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			_, out, errs := c.Muster(args...)
			require.Regexp(t, want, errs+out)
		}, patience, 200*time.Millisecond, "%v", args)
	}
	shows(`^\[0\] attempt 1 has \*\*\*\n\[1\] attempt 1 has \*\*\*\n$`, "logs", "w")
	shows("no such failure", "logs", "w", "--around-failure")
	shows("has no rank 2", "logs", "w/2")
	shows("has no attempt 2", "logs", "w", "--attempt", "2")
	follower := Start(t, "follower", "logs", "w/1", "-f", "--servers", c.Addresses())
	c.Eventually("the follower", func() bool { return strings.Contains(follower.Log(), "attempt 1") })

	beforeFailure := time.Now().Format(time.RFC3339Nano)
	touch(t, dir, "fail")
	shows("one\n", "logs", "w/1") // a line gets its time from the keeper, which may be late
	touch(t, dir, "one")
	shows("two\n", "logs", "w/0")
	touch(t, dir, "two")
	shows(`^\[0\] 100000\n\[1\] last words\n$`, "logs", "w", "-n", "1")
	const ordered = `\d\d:\d\d:\d\d\.\d{3} \[1\] one\n\S+ \[0\] two\n\S+ \[1\] three\n`
	shows(ordered, "logs", "w", "--around-failure")
	shows(`^attempt 1 .*\none\nthree\n$`, "logs", "w/1", "--attempt", "1")
	shows(`^attempt 1 .*\none\nthree\n$`, "logs", "w/1", "--at", beforeFailure)
	shows("no such failure", "logs", "w", "--around-failure", "--at", beforeFailure)
	whole := c.must("logs", "w/0")
	require.Equal(t, 100000, strings.Count(whole, "\n"), "across a rotation")
	require.True(t, whole == c.must("logs", "w/0", "--state-dir", string(dirA)))
	shows(`^Rank 1 on a, last output at .*\n  process \d+ \(sleep\): sleeping, CPU time .*\n    files: .*/fail\n`, "world", "dump", "w/1")

	for _, s := range c.Servers {
		c.Eventually("the last output on the disk of "+s.Name, func() bool {
			files, _ := filepath.Glob(filepath.Join(s.Dir, "output", "*[0-9]"))
			saved, _ := os.ReadFile(strings.Join(files, ""))
			require.NotContains(t, string(saved), secret)
			require.NotContains(t, string(saved), "mp1-", "a pass")
			return !slices.ContainsFunc([]string{"two", "three", "last words", "100000"}, func(s string) bool { return !strings.Contains(string(saved), s) })
		})
	}
	a.Kill()
	for _, keeper := range pids(t, c, dir, 2) {
		require.NoError(t, syscall.Kill(keeper, syscall.SIGKILL))
	}
	for _, s := range c.Servers {
		s.Kill()
	}
	c.Servers[1].Start()
	c.Servers[2].Start()
	startHost(t, c, "b")
	c.wait(t, 0, "w", "completed")
	require.Equal(t, "[0] attempt 3 has ***\n[1] attempt 3 has ***", c.must("logs", "w"))
	shows(`^muster: ranks 0.*1: cannot read from host a: it has gone.*\n\[0\] 100000\n\[1\] last words\n$`, "logs", "w", "--attempt", "2", "-n", "1")
	shows(ordered, "logs", "w", "--around-failure", "--attempt", "1")
	shows(`\[0\] 100000\n`, "logs", "w", "--around-failure")
	shows("no host runs a rank", "world", "dump", "w")
	require.Zero(t, follower.Ended())
	require.Regexp(t, `attempt 1 .*\none\nthree\nattempt 2 .*\nlast words\n(muster: .*\n)*attempt 3 .*\n$`, follower.Log())
}
