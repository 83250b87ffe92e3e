//go:build linux || darwin

package client

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// suspendPrecision is the least change that suspendClock reports.
	suspendPrecision = time.Millisecond
	// maxMeasurements bounds the attempts where each system call is slow, as under a debugger.
	maxMeasurements = 8
)

// suspendClock measures how long the machine has been suspended, as the difference of two clocks.
type suspendClock struct {
	read func(clock int32) time.Duration

	mu    sync.Mutex
	total time.Duration
}

// machineSuspended returns how long this machine has been suspended since it was started.
var machineSuspended = (&suspendClock{read: readClock}).suspended

// suspended ignores the noise of reading two clocks, so its result only changes with a suspend.
func (c *suspendClock) suspended() time.Duration {
	measured := c.measure()
	c.mu.Lock()
	defer c.mu.Unlock()
	if measured > c.total+suspendPrecision {
		c.total = measured
	}
	return c.total
}

// measure reads the clocks again if the process was interrupted between them. Its result is never
// too large.
func (c *suspendClock) measure() (suspended time.Duration) {
	for range maxMeasurements {
		elapsed := c.read(clockElapsed)
		suspended = max(suspended, elapsed-c.read(clockAwake))
		if c.read(clockElapsed)-elapsed <= suspendPrecision {
			break
		}
	}
	return suspended
}

func readClock(clock int32) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(clock, &t) // each kernel that Go supports has these clocks
	return time.Duration(t.Nano())
}
