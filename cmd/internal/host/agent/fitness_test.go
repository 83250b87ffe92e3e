package agent

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestFitness_DeadMount: a probe that hangs is a fault, gets no company, and ends with the fault.
func TestFitness_DeadMount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var f fitness
		var writes atomic.Int32
		mounted := make(chan struct{})
		write := func(string) error {
			writes.Add(1)
			<-mounted
			return nil
		}
		began := time.Now()
		for range 3 {
			require.ErrorContains(t, f.probe("/logs", write), "cannot write to /logs: its file system has not answered")
		}
		require.Equal(t, probeTimeout, time.Since(began))
		require.EqualValues(t, 1, writes.Load())
		require.NoError(t, f.probe("/state", func(string) error { return nil }))

		close(mounted)
		synctest.Wait()
		require.NoError(t, f.probe("/logs", write))
	})
}
