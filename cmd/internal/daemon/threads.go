package daemon

import (
	"context"
	"os"
	"runtime"
	"time"
)

// minServerThreads leaves one thread for Raft beside a long call and the scheduler.
const minServerThreads = 3

// ReserveThreads raises GOMAXPROCS once the process has a single processor, unless the environment
// sets it. While Go's only thread computes, each message waits 10 to 20 ms for a preemption. The
// kernel runs a spare thread at once. ReserveThreads returns at the latest when ctx ends.
func ReserveThreads(ctx context.Context) {
	if os.Getenv("GOMAXPROCS") != "" {
		return
	}
	for runtime.GOMAXPROCS(0) > 1 { // Go follows changes of the affinity
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
	runtime.GOMAXPROCS(minServerThreads)
}
