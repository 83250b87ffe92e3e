package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// elasticScript reports its size, and runs until the file done exists.
const elasticScript = `echo "rank $RANK is one of $WORLD_SIZE in $GROUP_WORLD_SIZE places"; until [ -e $DIR/done ]; do sleep 0.1; done`

func finishElastic(t *testing.T, dir string) {
	require.NoError(t, os.WriteFile(filepath.Join(dir, "done"), nil, 0o666))
}

// TestElastic_Pool: a world without restarts to spare loses a host, and grows when that returns.
func TestElastic_Pool(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, _ := startHost(t, c, "a")
	b, _ := startHost(t, c, "b")
	c.joined(a, b)
	dir := t.TempDir()
	create := append(strings.Fields("world create w --procs 2:6 --procs-per-host 2 --restart all --max-restarts 0 --grow-after 1s"),
		"--env", "DIR="+dir, "--", "sh", "-c", elasticScript)
	prints := func(want string, args ...string) {
		t.Helper()
		c.Eventually(fmt.Sprintf("%q from %v", want, args), func() bool {
			code, out, _ := c.Muster(args...)
			return code == 0 && strings.Contains(out, want)
		})
	}
	prints("is created", create...)
	prints("rank 3 is one of 4 in 2 places", "logs", "w/3")

	require.Zero(t, a.Stop())
	prints("rank 1 is one of 2 in 1 places", "logs", "w/1")
	prints("2 (2:6)", "world", "get", "w")
	prints("rank 3 is one of 4", "logs", "w/3", "--attempt", "1")
	prints("exists already", create...)
	prints("", "world", "label", "w", "a=b")

	c.Leader().Kill()
	a.Again()
	prints("it grows from 2 to 4 ranks", "world", "history", "w")
	prints("it has 4 of 2 to 6 ranks", "explain", "w")
	finishElastic(t, dir)
	c.wait(t, 0, "w", "completed")
	prints("4 (2:6)", "world", "get", "w")
	prints("", "world", "run-again", "w")
	c.wait(t, 0, "w", "completed")
}

// TestElastic_Run: `muster run` grows when a machine is late, and goes on when one is lost.
func TestElastic_Run(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	newJob := func(t *testing.T, nodes int, flags ...string) (_ *slurmJob, dir string) {
		dir = t.TempDir()
		flags = append(flags, "--restart", "all", "--max-restarts", "0", "--grow-after", "1s", "--env", "DIR="+dir)
		return newSlurmJob(t, nodes, flags...), dir
	}
	t.Run("with its own head", func(t *testing.T) {
		t.Parallel()
		j, dir := newJob(t, 2, "--nnodes", "1:3")
		first := j.start(1, elasticScript)
		requireText(t, first, "rank 0 is one of 2 in 1 places", 1)
		late := j.start(2, elasticScript)
		requireText(t, late, "rank 3 is one of 4 in 2 places", 1)
		requireText(t, first, "muster: restarting: it grows from 2 to 4 ranks", 1)
		finishElastic(t, dir)
		require.Zero(t, first.Ended(), first.Log())
		require.Zero(t, late.Ended(), late.Log())
	})
	t.Run("in a permanent cluster", func(t *testing.T) {
		t.Parallel()
		j, dir := newJob(t, 2, "--nnodes", "1:2", "--servers", OneServer(t).Addresses())
		script := elasticScript + "; exit 7"
		lost := j.start(1, script)
		requireText(t, lost, "rank 0 is one of 2", 1)
		stays := j.start(2, script)
		requireText(t, stays, "rank 2 is one of 4", 1)
		lost.Kill()
		requireText(t, stays, "rank 0 is one of 2 in 1 places", 1)
		finishElastic(t, dir)
		require.Equal(t, 7, stays.Ended(), stays.Log())
	})
}
