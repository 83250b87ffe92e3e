package leases

import (
	"sync"
	"time"
)

// Tick is the time between two calls of Table.Advance.
const Tick = time.Second

const (
	// minute and hangUpGrace are how many ticks a lease outlasts its last call.
	minute, hangUpGrace = 60, 3
	// lateTick is a time between two ticks from which the leader counts as having been frozen.
	lateTick = 5 * Tick
	// thawTicks is how long the connections that were closed meanwhile may take to show that.
	thawTicks = 10
	// maxUnneeded is how many ticks a lease without calls is kept if nobody checks it.
	maxUnneeded = 5
)

// Key identifies a lease. An id is no secret, so it counts only together with its owner.
type Key struct{ Owner, ID string }

// Parting is how a caller has left.
type Parting int

// These are the rows of the table in the package's comment. Killed and Done are final.
const (
	CutOff Parting = iota
	HungUp
	Killed
	Done
)

type lease struct {
	calls    int
	how      Parting
	absent   int // ticks since the last call
	unneeded int // ticks since the last call or Check
}

// Table has the leases of one term. Safe for concurrent use.
type Table struct {
	deaths chan struct{}

	mu      sync.Mutex
	leases  map[Key]*lease
	thawing int // ticks
}

// NewTable returns a table in which each lease has a whole minute left.
func NewTable() *Table {
	return &Table{deaths: make(chan struct{}, 1), leases: map[Key]*lease{}}
}

// get is called with mu held.
func (t *Table) get(key Key) *lease {
	if t.leases[key] == nil {
		t.leases[key] = &lease{}
	}
	l := t.leases[key]
	l.unneeded = 0
	return l
}

// Hold adds a call to a lease, until leave.
func (t *Table) Hold(key Key) (leave func(hungUp bool)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.get(key)
	l.calls++
	l.absent = 0
	return func(hungUp bool) {
		t.mu.Lock()
		defer t.mu.Unlock()
		l.calls--
		switch {
		case l.how == Killed, l.how == Done:
		case hungUp:
			l.how = HungUp
		default:
			l.how = CutOff
		}
	}
}

// End notes that a caller was Killed or is Done.
func (t *Table) End(key Key, how Parting) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.get(key).how = how
	if how == Killed && len(t.deaths) == 0 {
		t.deaths <- struct{}{}
	}
}

// Deaths gets a value when a lease has ended between two ticks.
func (t *Table) Deaths() <-chan struct{} { return t.deaths }

// Check reports whether a lease has ended, and why. The minute of an unknown lease begins now.
// holdsRoom is false if the question is about a job that only waits.
func (t *Table) Check(key Key, holdsRoom bool) (how Parting, hasEnded bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.get(key)
	if l.how == HungUp && holdsRoom {
		return l.how, l.absent > hangUpGrace
	}
	return l.how, l.how == Killed || l.absent > minute
}

// Advance counts one tick. elapsed is the real time since the last one.
func (t *Table) Advance(elapsed time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.thawing = max(t.thawing-1, 0)
	if elapsed >= lateTick {
		t.thawing = thawTicks
	}
	for key, l := range t.leases {
		if l.calls > 0 {
			continue
		}
		if l.how == HungUp && t.thawing > 0 {
			l.how = CutOff
		}
		l.absent++
		l.unneeded++
		if l.unneeded > maxUnneeded {
			delete(t.leases, key)
		}
	}
}
