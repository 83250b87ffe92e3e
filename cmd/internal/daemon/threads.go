package daemon

import (
	"os"
	"runtime"
)

// minServerThreads leaves one thread for Raft beside a long call and the scheduler.
const minServerThreads = 3

// ReserveThreads raises GOMAXPROCS on a small machine, unless the environment sets it. If all of
// Go's threads compute, a message waits 10 to 20 ms for a preemption. The kernel runs a spare thread
// at once, even on a single processor.
func ReserveThreads() {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) < minServerThreads {
		runtime.GOMAXPROCS(minServerThreads)
	}
}
