package stacks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func TestDump_OfAProcessThatHangs(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	need.WithHungProc(t, func(hang func(int)) {
		pids := []int{startProcess(t, "sleep", "600"), startProcess(t, "sleep", "600")}
		hang(pids[0])
		dump := &musterv1.RankDump{}
		Reader{}.Dump(t.Context(), pids, dump)
		require.Contains(t, dump.Processes[0].Stack, "the process hangs in the kernel")
		require.NotEmpty(t, dump.Processes[1].Files)
		require.Contains(t, Reader{}.Describe(t.Context(), Inspect([][]int{pids[:1]})[0]), "(sleep) ")
	})
}

func TestSpy_ThatCannotBeKilled(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	file := need.NewStuckFile(t)
	defer file.Release()
	pid := startProcess(t, "sleep", "600")
	fakePySpy(t, "test -e "+file.Path)
	_, err := Reader{}.stack(t.Context(), pid)
	require.ErrorContains(t, err, "did not answer")
	fakePySpy(t, "echo train.py")
	_, err = Reader{}.stack(t.Context(), pid)
	require.ErrorContains(t, err, "did not answer", "no second one starts while the first one hangs")
}
