// Package health watches deadlines for the leader: leases, retention periods, and the timeouts of
// starts, evictions and stops.
//
// An Index keeps one timer per deadline, filled from the state when a term begins, so that the
// remaining time survives a leader change. A report extends a lease without touching the Index.
// When the old deadline comes, Check asks the state for the current one. Only deadlines that
// become earlier need a new timer.
//
// Expired deadlines become observations in the log, which the state machine checks again.
package health

import (
	"slices"
	"sync"

	"github.com/google/btree"

	"muster/fsm"
)

const (
	// degree of the btree: with 64, google/btree updates a million entries fastest.
	degree = 64
	// MaxRound bounds the timers that are checked with the state's read lock held.
	MaxRound = 2048
	// retryNs is the cluster time after which an observation is repeated that had no effect, for
	// example because a restore was in progress.
	retryNs = int64(1e9)
)

// Index holds timers sorted by deadline. Add is safe for concurrent use. The other methods must
// be called by one goroutine at a time.
type Index struct {
	tree   *btree.BTreeG[fsm.Timer]
	sooner chan struct{}

	mu      sync.Mutex
	added   []fsm.Timer // not in the tree yet
	limitNs int64       // of the last call of Before
}

// NewIndex returns an empty Index.
func NewIndex() *Index { return &Index{tree: btree.NewG(degree, less), sooner: make(chan struct{}, 1)} }

func less(a, b fsm.Timer) bool {
	switch {
	case a.AtNs != b.AtNs:
		return a.AtNs < b.AtNs
	case a.ID != b.ID:
		return a.ID < b.ID
	case a.Slot != b.Slot:
		return a.Slot < b.Slot
	}
	return a.Kind < b.Kind
}

// Add adds timers. It blocks only briefly.
func (x *Index) Add(timers ...fsm.Timer) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.added = append(x.added, timers...)
	if slices.ContainsFunc(timers, func(t fsm.Timer) bool { return t.AtNs < x.limitNs }) {
		x.signal()
	}
}

// Before returns a channel that is ready as soon as the Index has a timer before limitNs. The next
// call replaces the limit.
func (x *Index) Before(limitNs int64) <-chan struct{} {
	x.mu.Lock()
	x.limitNs = limitNs
	select {
	case <-x.sooner:
	default:
	}
	x.mu.Unlock()
	x.merge()
	if t, ok := x.tree.Min(); ok && t.AtNs < limitNs {
		x.signal()
	}
	return x.sooner
}

func (x *Index) signal() {
	select {
	case x.sooner <- struct{}{}:
	default:
	}
}

// Len returns the number of timers.
func (x *Index) Len() int {
	x.merge()
	return x.tree.Len()
}

func (x *Index) merge() {
	x.mu.Lock()
	added := x.added
	x.added = nil
	x.mu.Unlock()
	for _, t := range added {
		x.tree.ReplaceOrInsert(t)
	}
}

// Due removes and returns up to MaxRound timers whose deadline is before nowNs.
func (x *Index) Due(nowNs int64) []fsm.Timer {
	x.merge()
	var out []fsm.Timer
	for len(out) < MaxRound {
		t, ok := x.tree.Min()
		if !ok || t.AtNs >= nowNs {
			break
		}
		x.tree.DeleteMin()
		out = append(out, t)
	}
	return out
}

// Deadlines returns the current deadline of a timer; ok is false if it has none. *fsm.State
// implements it.
type Deadlines interface {
	Deadline(fsm.Timer) (atNs int64, ok bool)
}

// Check compares due timers with the current deadlines in the state. It returns those that have
// expired, and the timers to add to the Index again: the extended ones, and for each expired one
// a retry. It is a pure function.
func Check(nowNs int64, timers []fsm.Timer, state Deadlines) (expired, again []fsm.Timer) {
	for _, t := range timers {
		at, ok := state.Deadline(t)
		if !ok {
			continue
		}
		if at < nowNs {
			expired = append(expired, t)
			at = nowNs + retryNs
		}
		t.AtNs = at
		again = append(again, t)
	}
	return expired, again
}
