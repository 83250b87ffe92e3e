package process

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestDrainBy_AHostPlansItsOwnDrain(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, state := startHost(t, c, "a", "--slots", "4", "--login", c.must("access", "add", "a", "--role", "host"))
	c.joined(a)
	const training = `cd $DIR; echo 1 >$MUSTER_PROGRESS; printf x >>$MUSTER_PROGRESS.saves
while sleep 0.05; do
	if [ ! -e "$MUSTER_PREEMPTED" ]; then [ ! -e told ] || touch spared
	elif touch told; [ -e save ]; then printf x >>$MUSTER_PROGRESS.saves
	fi
done`
	v := victim{c, c.create(t, "train", 1, training, "--restart", "all", "--procs-per-host", "1"), 1}
	c.create(t, "once", 2, "sleep 600")
	c.wait(t, 0, "train", "live")
	c.wait(t, 0, "once", "live")
	b, other := startHost(t, c, "b", "--login", c.must("access", "add", "b", "--role", "host"))
	c.joined(b)
	t.Cleanup(func() { b.Stop() })

	self := "--state-dir=" + string(state)
	for text, args := range map[string][]string{
		"cannot open or close host b": {"drain", "b", self},
		"give 0 to a year":            {"drain", "a", "--by=9000h"},
		"there is no token":           {"drain", "--state-dir", t.TempDir()},
	} {
		code, _, errs := c.Muster(args...)
		require.NotZero(t, code)
		require.Contains(t, errs, text)
	}
	require.Contains(t, c.must("drain", self, "--by", "1h"), "Host a is cordoned, and its drain begins in 1h0m0s.")
	v.awaitFile("told")
	require.Contains(t, c.must("hosts"), "cordoned, drain in ")
	require.Contains(t, c.must("explain", "train"), "it moves at the end of its next save")
	c.must("uncordon", "a")
	v.awaitFile("spared")

	c.must("drain", "a", "--by", "1h")
	c.inShell(t, v.dir, "touch save")
	c.Eventually("the move", func() bool { return strings.Contains(c.must("hosts", "b"), "train[0]") })
	c.wait(t, 0, "once", "live")

	leader := c.Leader()
	c.must("drain", self, "--by", "2s")
	leader.Kill()
	c.Eventually("the drain", func() bool { _, out, _ := c.Muster("hosts", "a"); return strings.Contains(out, "drained") })
	require.NotContains(t, c.must("drain", "--state-dir", string(other), "--no-wait"), "Stopping", "train only moves")
	require.Contains(t, c.must("drain", self), "Host a is drained.")
}
