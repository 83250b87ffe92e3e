package proc

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSharedTable_IsSharedButNeverStale(t *testing.T) {
	const callers, calls = 20, 10
	var shared sharedTable
	var readings, stale atomic.Int64
	read := func() []Entry {
		defer time.Sleep(5 * time.Millisecond) // so that callers queue up; a mutex would stop virtual time
		return []Entry{{PID: int(readings.Add(1))}}
	}
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range calls {
				if before := int(readings.Load()); shared.get(read)[0].PID <= before {
					stale.Add(1)
				}
			}
		})
	}
	all.Wait()
	require.Zero(t, stale.Load())
	require.Less(t, int(readings.Load()), callers*calls)
}
