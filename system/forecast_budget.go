package system

import (
	"context"
	"sync"
	"time"

	"muster/system/clock"
)

// All forecasts of a node share one budget of CPU time. It grows by a tenth of the time that
// passes, up to forecastBurst. A run draws on it as it goes, and sleeps while it is empty. So a run
// of 100 ms after a quiet time takes 100 ms, and a run of 5 s takes 47.5 s.
//
// The budget measures elapsed time, since Go has no CPU clock for a goroutine. On a busy machine
// that overstates the cost, which only leaves more of the CPU to others.

const (
	// forecastRestFactor is the time in which the budget regains a unit of CPU time.
	forecastRestFactor = 10
	// forecastBurst lets a small run finish while its caller waits.
	forecastBurst = 250 * time.Millisecond
	// forecastSlice is how long a run computes before it looks at the budget again.
	forecastSlice = 2 * time.Millisecond
)

// cpuBudget is that budget. The zero value is full. Safe for concurrent use.
type cpuBudget struct {
	mu     sync.Mutex
	fullAt time.Time
	spent  time.Duration // since the process started
}

// spend charges work that has just ended.
func (b *cpuBudget) spend(work time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if began := time.Now().Add(-work); b.fullAt.Before(began) {
		b.fullAt = began
	}
	b.fullAt = b.fullAt.Add(work * forecastRestFactor)
	b.spent += work
}

// left returns the CPU time that may be used without a pause. It is negative after an overdraft.
func (b *cpuBudget) left() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return forecastBurst - max(time.Until(b.fullAt), 0)/forecastRestFactor
}

func (b *cpuBudget) total() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.spent
}

// run calls work when the budget allows, and returns the CPU time that it took. work must call
// pace often, never with a lock held, and give up if pace returns the error of ctx.
func (b *cpuBudget) run(ctx context.Context, work func(pace func() error)) (cost time.Duration) {
	var since time.Time
	rest := func() {
		if left := b.left(); left < 0 {
			clock.Sleep(ctx, -left*forecastRestFactor)
		}
		since = time.Now()
	}
	charge := func() {
		slice := time.Since(since)
		b.spend(slice)
		cost += slice
	}
	rest()
	if ctx.Err() != nil {
		return 0
	}
	defer charge()
	work(func() error {
		if time.Since(since) >= forecastSlice {
			charge()
			rest()
		}
		return ctx.Err()
	})
	return cost
}
