package stacks

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func TestDump_RedactsTheNameOfAProcess(t *testing.T) {
	shell, err := exec.LookPath("sh")
	require.NoError(t, err)
	for _, secret := range []string{"hunter2", "longer-than-the-kernel-keeps"} {
		program := filepath.Join(t.TempDir(), "x-"+secret)
		require.NoError(t, os.Symlink(shell, program))
		threads := threadsOf([]int{startProcess(t, program, "-c", "kill -STOP $$")})
		require.Eventually(t, func() bool { return threads[0].command()[0] == 'x' }, need.Patience, time.Millisecond)
		s := Reader{Exec: &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: []byte(secret)}}}}
		require.Equal(t, "x-***", threads[0].dump(t.Context(), s).Command)
		require.Contains(t, s.Describe(t.Context(), Snapshot{threads: threads}), "(x-***)")
	}
}
