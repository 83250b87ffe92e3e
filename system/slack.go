package system

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync"
	"time"

	"muster/system/clock"
)

// Go has no priorities. If the leader's own bursts kept all processors busy, the heartbeats of Raft
// would wait in the run queue, and a garbage collection on top of that would cost an election. So
// a burst takes its next step only when a goroutine gets a processor promptly.
//
// During a collection, each goroutine that allocates first has to help with it. So the 600 that
// acknowledge one batch of reports can take 300 ms instead of 5, unless a processor has been idle.

const (
	// slackInterval is the time between two measurements. A delay of up to maxLag is prompt.
	slackInterval, maxLag = 2 * time.Millisecond, 4 * time.Millisecond
	// maxSlackWait lets a burst advance on a leader that is always busy.
	maxSlackWait = 100 * time.Millisecond
	// maxWoken is how many goroutines are woken before others get a turn.
	maxWoken = 48
	// largeHeap is the live heap, in bytes, from which a collection takes about an election timeout.
	largeHeap = 64 << 20
)

// awaitSlack waits until this process has time to spare. It returns false if ctx ends first.
func awaitSlack(ctx context.Context) bool {
	collectEarly()
	for began := time.Now(); time.Since(began) < maxSlackWait; {
		due := time.Now().Add(slackInterval)
		if !clock.Sleep(ctx, slackInterval) {
			return false
		}
		runtime.Gosched() // a timer would jump the queue
		if time.Since(due) <= maxLag {
			break
		}
	}
	return true
}

// collecting is held while a burst checks the heap, which belongs to the whole process.
var collecting sync.Mutex

// collectEarly makes a burst wait for a garbage collection that it would otherwise run into. Go
// begins none before 70 % of the way from the live heap to its goal.
func collectEarly() {
	collecting.Lock()
	defer collecting.Unlock()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/goal:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	live, goal, used := heap[0].Value.Uint64(), heap[1].Value.Uint64(), heap[2].Value.Uint64()
	hasHeadroom := goal >= live+live/2 // near a memory limit, this would collect at each step
	if live > largeHeap && hasHeadroom && used > live+(goal-live)/3*2 {
		runtime.GC()
	}
}
