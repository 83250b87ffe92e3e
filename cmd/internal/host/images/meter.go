package images

import (
	"sync/atomic"
	"time"
)

// meter reports the progress of one try of a pull, and remembers the last report.
type meter struct {
	report      func(done, total uint64)
	done, total atomic.Uint64
}

func (m *meter) advance(done, total uint64) {
	m.done.Store(done)
	m.total.Store(total)
	m.report(done, total)
}

// remaining returns the share of the source that is still to be unpacked; 1 if that is unknown.
func (m *meter) remaining() float64 {
	done, total := m.done.Load(), m.total.Load()
	if total == 0 || done >= total {
		return 1
	}
	return float64(total-done) / float64(total)
}

// withoutStall calls wait, and repeats the last progress report until wait returns. So a delay that
// is no fault of the image's source, such as an eviction, does not count as a stall.
func (m *meter) withoutStall(wait func()) {
	over := make(chan struct{})
	go func() {
		defer close(over)
		wait()
	}()
	for {
		select {
		case <-over:
			return
		case <-time.After(stallTimeout / 4):
			m.report(m.done.Load(), m.total.Load())
		}
	}
}
