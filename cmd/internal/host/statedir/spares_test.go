package statedir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An order is kept in a spare directory, if that was removed, and if there is none.
func TestStateDir_Spares(t *testing.T) {
	d := openStateDir(t)
	require.NoError(t, d.PrepareSpares(2))
	require.NoError(t, d.PrepareSpares(2))
	require.Len(t, d.spares, 2)
	require.NoError(t, os.RemoveAll(d.spares[1]))
	for n := range uint64(3) {
		require.NoError(t, d.Keep(&client.Rank{Number: n + 1, Order: &musterv1.SpawnOrder{Generation: 7}}))
		orders, err := d.Orders()
		require.NoError(t, err)
		require.Len(t, orders, int(n+1))
		require.EqualValues(t, 7, orders[n].GetSpawn().GetGeneration())
	}
	_, err := keeper.Adopt(d.RankDir(1), "MUSTER_RUN=spare")
	require.ErrorContains(t, err, "never started")
}

// runIn keeps an order, and runs a script in its directory to the end.
func runIn(t *testing.T, d *Dir, order uint64, script string) {
	require.NoError(t, d.Keep(&client.Rank{Number: order, Order: &musterv1.SpawnOrder{ClusterId: script}}))
	_, err := keeper.Adopt(d.RankDir(order), "MUSTER_RUN=spare")
	require.Error(t, err, "it has not started")
	spec := keeper.Spec{
		Dir: d.RankDir(order), WorkingDirectory: d.RankDir(order), Program: "sh", Args: []string{"-c", script}, Log: filepath.Join(d.path, "log"),
	}
	var starter keeper.Starter
	p, err := starter.Start(spec, "MUSTER_RUN=spare", nil)
	require.NoError(t, err)
	status, err := p.Wait(nil)
	require.NoError(t, err)
	require.Equal(t, keeper.Status{Started: true}, keeper.Status{Started: status.Started, Code: status.Code, Failure: status.Failure})
	require.Eventually(t, func() bool { return !p.Kept() }, need.Patience, time.Millisecond)
	p.Close()
	require.Eventually(t, func() bool { return !local.Runs(status.Keeper) }, need.Patience, time.Millisecond)
	// The child of a parallel test has the files of this process between its fork and its exec.
	for _, fifo := range []string{"news", "control"} {
		require.Eventually(t, func() bool { return !hasReader(filepath.Join(spec.Dir, fifo)) }, need.Patience, time.Millisecond)
	}
}

func hasReader(fifo string) bool {
	file, err := os.OpenFile(fifo, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	_ = file.Close()
	return !errors.Is(err, syscall.ENXIO)
}

// The next run gets the directory of an ended one, but nothing that was in it.
func TestStateDir_UsesDirectoriesAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script, open string
		again        bool
	}{
		"plain":                  {script: "true # a longer order than the next", again: true},
		"a file of the program":  {script: "echo 7 >progress"},
		"a link":                 {script: "rm order; ln -s ../../key order"},
		"a keeper that is stuck": {script: "true", open: "control"},
	} {
		t.Run(name, func(t *testing.T) {
			d := openStateDir(t)
			require.NoError(t, d.PrepareSpares(0))
			runIn(t, d, 1, c.script)
			dir, err := os.Open(d.RankDir(1)) // keeps its inode from new files
			require.NoError(t, err)
			defer dir.Close()
			if c.open != "" {
				fifo, err := os.OpenFile(filepath.Join(d.RankDir(1), c.open), os.O_RDWR, 0)
				require.NoError(t, err)
				defer fifo.Close()
			}
			d.Forget(1)
			runIn(t, d, 2, "test ! -e progress")
			was, _ := dir.Stat()
			is, _ := os.Stat(d.RankDir(2))
			require.Equal(t, c.again, os.SameFile(was, is))
			orders, err := d.Orders()
			require.NoError(t, err)
			require.Len(t, orders, 1)
			require.Equal(t, "test ! -e progress", orders[0].GetSpawn().GetClusterId())
		})
	}
}

// A crash of the machine can keep the new name of a directory, and lose the new contents.
func TestStateDir_IgnoresTheEarlierRunOfADirectory(t *testing.T) {
	t.Parallel()
	d := openStateDir(t)
	runIn(t, d, 1, "true")
	p, err := keeper.Adopt(d.RankDir(1), "MUSTER_RUN=spare")
	require.NoError(t, err)
	defer p.Close() // a child has its files between fork and exec
	require.NoError(t, os.Rename(d.RankDir(1), d.RankDir(2)))
	_, err = keeper.Adopt(d.RankDir(2), "MUSTER_RUN=spare")
	require.ErrorContains(t, err, "never started")
	require.False(t, d.HasRanks())
}
