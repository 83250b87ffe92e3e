package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// slowly needs three seconds to end, and longer while DIR/hold exists. It leaves notes below DIR:
// when it began, when it ended, and whether two runs of a rank overlapped.
const slowly = `
mkdir $DIR/$RANK.runs || echo $RANK >> $DIR/overlap
trap 'sleep 3; while [ -e $DIR/hold ]; do sleep 0.1; done; echo x >> $DIR/$RANK.ended; rmdir $DIR/$RANK.runs; exit 0' TERM
echo x >> $DIR/$RANK.begun
while :; do sleep 0.1; done`

// lines counts what ranks 0 to 3 have noted in DIR/rank.name.
func lines(dir, name string) (counts [4]int) {
	for rank := range counts {
		b, _ := os.ReadFile(filepath.Join(dir, string(rune('0'+rank))+"."+name))
		counts[rank] = strings.Count(string(b), "\n")
	}
	return counts
}

// TestRestart_OfProgramsThatEndSlowly: a restart asks running programs to end and gives them their
// time. The next run starts afterwards, however many restarts come meanwhile.
func TestRestart_OfProgramsThatEndSlowly(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, _ := startHost(t, c, "machine-a", "--world", "w")
	b, _ := startHost(t, c, "machine-b", "--world", "w")
	dir := c.create(t, "w", 4, slowly, "--grace", "20s")
	restart := func() {
		t.Helper()
		c.succeeds("world", "restart", "w", "--all")
	}
	begun := func(want [4]int) {
		t.Helper()
		c.Eventually("the next runs", func() bool { return lines(dir, "begun") == want })
	}
	begun([4]int{1, 1, 1, 1})

	restart()
	begun([4]int{2, 2, 2, 2})
	require.Equal(t, [4]int{1, 1, 1, 1}, lines(dir, "ended"), "they were not let end")

	touch(t, dir, "hold")
	restart()
	restart()
	require.NoError(t, os.Remove(filepath.Join(dir, "hold")))
	begun([4]int{3, 3, 3, 3}) // those of the first restart had not begun when the second came
	require.Equal(t, [4]int{2, 2, 2, 2}, lines(dir, "ended"))
	c.wait(t, 0, "w", "live")

	c.succeeds("world", "stop", "w", "--wait", "--grace", "20s", "--timeout", "30s")
	require.Equal(t, [4]int{3, 3, 3, 3}, lines(dir, "begun"))
	require.Equal(t, [4]int{3, 3, 3, 3}, lines(dir, "ended"))
	require.NoFileExists(t, filepath.Join(dir, "overlap"), "two runs of a rank at once")
	require.Zero(t, a.Ended())
	require.Zero(t, b.Ended())
}
