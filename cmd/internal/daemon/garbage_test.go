package daemon

import (
	"runtime/debug"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGarbagePercent(t *testing.T) {
	for live, percent := range map[uint64]int{
		0: 300, 4 << 20: 300, 128 << 20: 300, 256 << 20: 200, 512 << 20: 100, 8 << 30: 100,
	} {
		require.Equal(t, percent, garbagePercent(live, live/2, ServerGarbage), "%d MiB", live>>20)
	}
	require.Equal(t, 100, garbagePercent(40<<20, 20<<20, AgentGarbage))
}

// A heap that has few pointers, such as one of stored environments, may grow less.
func TestGarbagePercent_CheapHeap(t *testing.T) {
	for _, c := range []struct {
		liveMiB, scannedMiB uint64
		percent             int
	}{{16, 1, 300}, {200, 5, 32}, {1024, 20, 15}, {1024, 128, 100}, {8192, 20, 10}} {
		require.Equal(t, c.percent, garbagePercent(c.liveMiB<<20, c.scannedMiB<<20, ServerGarbage), "%+v", c)
	}
	require.Equal(t, 16, garbagePercent(200<<20, 1<<20, RecoveryGarbage))
}

var garbage []byte

// TestPostponeCollection: the heap stays bounded without GOGC, and the settings return afterwards.
func TestPostponeCollection(t *testing.T) {
	settings := func() [2]uint64 {
		return [2]uint64{runtimeMetric("/gc/gogc:percent"), runtimeMetric("/gc/gomemlimit:bytes")}
	}
	debug.FreeOSMemory()
	usual, goal := settings(), runtimeMetric("/gc/heap/goal:bytes")
	done := make(chan struct{})
	go func() {
		defer close(done)
		postponeCollection(t.Context(), time.Hour)
	}()
	for {
		select {
		case <-done:
			require.Equal(t, usual, settings())
			return
		case <-time.After(time.Millisecond):
			garbage = make([]byte, 1<<20)
			require.Less(t, runtimeMetric("/memory/classes/heap/objects:bytes"), 2*goal+32<<20, "%d bytes more", len(garbage))
		}
	}
}
