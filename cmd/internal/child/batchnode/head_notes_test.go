package batchnode

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCancellation_AdvisesTheOptionOfSbatch(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "out"))
	require.NoError(t, err)
	defer file.Close()
	h := &head{node: &node{}, output: &scriptOutput{stderr: file}}
	h.noteCancellation("rank 1 failed: out of memory; raise --memory")
	written, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	require.Contains(t, string(written), "*** rank 1 failed: out of memory; raise --mem\n")
}

func TestHead_TakesTheTimeLimitFromTheOrder(t *testing.T) {
	line := func(atTimeLimit bool, reason string) string {
		return outputOfHead(t, func(h *head) {
			h.atTimeLimit.Store(atTimeLimit)
			h.noteCancellation(reason)
		})
	}
	const due = "DUE TO TIME LIMIT"
	require.NotContains(t, line(false, "wrong time limit"), due)
	require.Contains(t, line(true, "its time is up"), due)
}
