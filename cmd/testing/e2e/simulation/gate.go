package simulation

import (
	"context"
	"sync"
	"time"
)

// gate is open while no fault holds it. Faults may overlap. The zero value is open.
type gate struct {
	mu     sync.Mutex
	holds  int
	opened chan struct{} // closed when the last hold ends
}

func (g *gate) hold() (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.holds++; g.holds == 1 {
		g.opened = make(chan struct{})
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.holds--; g.holds == 0 {
			close(g.opened)
		}
	}
}

func (g *gate) isHeld() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.holds > 0
}

// pass waits until the gate is open, and reports false if ctx ends first. It calls step, if that is
// not nil, before anybody can hold the gate again.
func (g *gate) pass(ctx context.Context, step func()) bool {
	for ctx.Err() == nil {
		g.mu.Lock()
		open, opened := g.holds == 0, g.opened
		if open && step != nil {
			step()
		}
		g.mu.Unlock()
		if open {
			return true
		}
		select {
		case <-opened:
		case <-ctx.Done():
		}
	}
	return false
}

// sleep reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// eventually polls until a condition holds, and reports false if that takes longer than a time.
func eventually(within time.Duration, holds func() bool) bool {
	for deadline := time.Now().Add(within); !holds(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
