package render

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSummaries_MarkIdleGPUs(t *testing.T) {
	t.Parallel()
	for idle, want := range map[uint32]string{0: "a", 2: "2 of 8 GPUs idle for 42m; a", 8: "GPUs idle for 42m; a"} {
		job := &musterv1.JobSummary{Status: musterv1.Status_STATUS_LIVE, Hosts: "a", Gpus: 8, IdleGpus: idle, GpusIdleNs: int64(42 * time.Minute)}
		require.Equal(t, want, whereOrWhy(job, 0))
	}
}
