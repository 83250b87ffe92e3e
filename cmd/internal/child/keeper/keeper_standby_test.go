package keeper

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/userpath"
)

func TestChangedVariables(t *testing.T) {
	require.Equal(t, "GONE\x00A=2\x00AB=\x00\x00", changedVariables([]string{"A=1", "GONE=1", "SAME=a=b"}, []string{"A=2", "AB=", "SAME=a=b"}))
}

func TestStandby_NotWithPMI(t *testing.T) {
	t.Parallel()
	withStandby := func(s *Spec) { s.Standby = &Standby{Hook: []byte("hook")} }
	const script = `echo "${` + standbyVariable + `:+takes part}"`
	plain := run(t, script, withStandby)
	require.Empty(t, plain.end().Standby.Unfit)
	require.Contains(t, plain.log(), "takes part")
	mpi := run(t, script, withStandby, func(s *Spec) { s.MPI = &MPI{Size: 2, Name: "job"} })
	require.Equal(t, "the program uses PMI", mpi.end().Standby.Unfit)
	require.NotContains(t, mpi.log(), "takes part")
}

func TestBufferedOutput_IsBounded(t *testing.T) {
	var h bufferedOutput
	for range 3 {
		n, err := h.Write(make([]byte, maxBufferedOutput-1))
		require.NoError(t, err)
		require.Equal(t, maxBufferedOutput-1, n)
	}
	require.Len(t, h.buffer, maxBufferedOutput)
}

func TestStamp_IncludesTheScriptOfAShell(t *testing.T) {
	dir := t.TempDir()
	stamps := func(script string) [2]Stamp {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "run.sh"), []byte(script), 0o600))
		return [2]Stamp{stampOf(userpath.FS{}, "/bin/sh", []string{"run.sh"}, dir), stampOf(userpath.FS{}, "/bin/cat", []string{"run.sh"}, dir)}
	}
	before, after := stamps("a"), stamps("a --more")
	require.Equal(t, "the file of the program has changed", after[0].since(before[0]))
	require.Empty(t, after[1].since(before[1]))
}
