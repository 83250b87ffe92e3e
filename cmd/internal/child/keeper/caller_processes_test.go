package keeper

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestProc_OfAProcessThatHangs(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	need.WithHungProc(t, func(hang func(int)) {
		hung := run(t, "exec sleep 600")
		pid := hung.status().Program
		hang(pid)
		require.NotZero(t, hung.Usage().Memory)
		t.Run("a neighbour ends", func(t *testing.T) { run(t, "sleep 600 & wait").killKeeper(true) })
		require.Equal(t, []int{pid}, Processes([]*Program{hung.Program})[0])
		hung.Kill()
		require.EqualValues(t, syscall.SIGKILL, hung.end().Signal)
	})
}

func TestFind_FollowsNoFileThatAKeeperReads(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	file := need.NewStuckFile(t)
	keeper := exec.CommandContext(t.Context(), need.DebianPython, "-c", `import os, sys
os.write(os.open("/proc/self/comm", os.O_WRONLY), b"rank-keeper")
os.fstat(os.open(sys.argv[1], os.O_RDONLY))`, file.Path)
	require.NoError(t, keeper.Start())
	defer func() { file.Release(); _ = keeper.Wait() }()
	file.Await()
	Find(nil)
	WrittenFiles()
	_, err := os.Readlink(file.Path)
	require.NotErrorIs(t, err, os.ErrNotExist, "they have waited for the end of the file system")
}
