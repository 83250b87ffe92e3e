// Package share divides the memory and the queues of a node among its callers.
package share

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"muster/fsm"
)

// Table counts what teams hold of a resource, and applies fsm.WithinShare. The zero value is empty.
// Safe for concurrent use.
type Table struct {
	mu    sync.Mutex
	held  map[string]int
	total int
}

// Take adds n to what a caller's team holds. It returns false, and adds nothing, if that would
// exceed its share of the capacity. Callers that do not share are not counted.
func (t *Table) Take(r fsm.Rights, n, capacity int) bool {
	if !r.Shares {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !fsm.WithinShare(t.held[r.Team]+n, t.total+n, capacity) {
		return false
	}
	if t.held == nil {
		t.held = map[string]int{}
	}
	t.held[r.Team] += n
	t.total += n
	return true
}

// Release undoes a Take with the same rights.
func (t *Table) Release(r fsm.Rights, n int) {
	if !r.Shares || n == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total -= n
	if t.held[r.Team] -= n; t.held[r.Team] == 0 {
		delete(t.held, r.Team)
	}
}

// Lanes has a semaphore for each name that is in use, so that a caller only waits for its own kind.
// The zero value is ready for use. Safe for concurrent use.
type Lanes struct {
	mu    sync.Mutex
	lanes map[string]*lane
}

type lane struct {
	*semaphore.Weighted
	users int
}

// Enter waits until n of the width of a lane are free. The error is that of ctx.
func (l *Lanes) Enter(ctx context.Context, name string, n, width int) (leave func(), err error) {
	own, weight := l.use(name, width, +1), int64(min(n, width))
	if err := own.Acquire(ctx, weight); err != nil {
		l.use(name, width, -1)
		return nil, err
	}
	return func() {
		own.Release(weight)
		l.use(name, width, -1)
	}, nil
}

func (l *Lanes) use(name string, width, by int) *lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lanes == nil {
		l.lanes = map[string]*lane{}
	}
	own := l.lanes[name]
	if own == nil {
		own = &lane{Weighted: semaphore.NewWeighted(int64(width))}
		l.lanes[name] = own
	}
	if own.users += by; own.users == 0 {
		delete(l.lanes, name)
	}
	return own
}
