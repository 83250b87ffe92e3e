package daemon

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A garbage collection competes with Raft and with starts, and can delay heartbeats. Servers
// and agents therefore collect less often: a small heap may grow to four times its live size, a
// large one by a fixed allowance or to double its size.
//
// For example, a server with 100 MiB of live heap collects at about 400 MiB. With 256 MiB it
// collects at 768 MiB, and with 1 GiB at 2 GiB.
//
// A collection does not scan data without pointers, such as the stored environments of jobs. A heap
// that is mostly such data is cheap to collect, so it may grow less. If only 20 MiB of that 1 GiB
// must be scanned, the server collects after 160 MiB of garbage.
const (
	// ServerGarbage and AgentGarbage are that allowance, in bytes. A host's memory is for its ranks.
	ServerGarbage, AgentGarbage = 512 << 20, 32 << 20
	// RecoveryGarbage is the allowance of `muster server recover`, which has no heartbeats to delay.
	RecoveryGarbage = 32 << 20

	minPercent = 100 // the lowest GOGC, unless the heap is cheap to collect
	maxPercent = 300 // the highest GOGC

	// A heap that is cheap to collect may grow by the largest of these.
	garbagePerScanned = 8        // bytes of garbage for each byte that a collection scans
	minCheapGarbage   = 64 << 20 // or the allowance, if that is less
	minCheapPercent   = 10

	// Go also collects after two minutes without a collection. That was a sixth of the processor time
	// in "bench hosts", so a quiet server waits for maxQuiet instead.
	quietAfter, maxQuiet = 100 * time.Second, 10 * time.Minute
)

// garbagePercent returns the GOGC value for a heap with this many live bytes. scanned is how many
// bytes a collection scans for pointers.
func garbagePercent(live, scanned, maxGarbage uint64) int {
	if live == 0 {
		return maxPercent
	}
	bySize := max(minPercent, min(maxPercent, maxGarbage*100/live))
	cheapGarbage := max(garbagePerScanned*scanned, min(minCheapGarbage, maxGarbage))
	byCost := max(minCheapPercent, cheapGarbage*100/live)
	return int(min(bySize, byCost))
}

// TuneGarbage adapts GOGC after each collection until ctx ends, unless the environment sets GOGC.
func TuneGarbage(ctx context.Context, maxGarbage uint64) {
	if _, set := os.LookupEnv("GOGC"); set {
		return
	}
	for ctx.Err() == nil {
		percent := garbagePercent(runtimeMetric("/gc/heap/live:bytes"), runtimeMetric("/gc/scan/total:bytes"), maxGarbage)
		if percent != int(runtimeMetric("/gc/gogc:percent")) {
			debug.SetGCPercent(percent) // stops all goroutines
		}
		if !awaitCollection(ctx, quietAfter) {
			postponeCollection(ctx, maxQuiet-quietAfter)
		}
	}
}

// postponeCollection suspends Go's periodic collection for a time. That needs GOGC=off, so a memory
// limit keeps the heap within its goal. A collection by that limit ends the suspension.
func postponeCollection(ctx context.Context, timeout time.Duration) {
	mapped := runtimeMetric("/memory/classes/total:bytes") - runtimeMetric("/memory/classes/heap/released:bytes")
	heap := runtimeMetric("/memory/classes/heap/objects:bytes") + runtimeMetric("/memory/classes/heap/free:bytes")
	limit := mapped - heap + max(heap, runtimeMetric("/gc/heap/goal:bytes")) // all memory, with the heap at its goal
	usualLimit := debug.SetMemoryLimit(int64(min(limit, runtimeMetric("/gc/gomemlimit:bytes"))))
	percent := debug.SetGCPercent(-1)
	awaitCollection(ctx, timeout)
	debug.SetGCPercent(percent)
	debug.SetMemoryLimit(usualLimit)
}

// awaitCollection waits for a garbage collection. It returns false on timeout, or if ctx ends.
func awaitCollection(ctx context.Context, timeout time.Duration) bool {
	collected := make(chan struct{})
	// The new object is garbage at once, so its cleanup runs after the next collection.
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)
	select {
	case <-collected:
		return true
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return false
}

func runtimeMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
