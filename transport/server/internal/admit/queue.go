package admit

import (
	"runtime"
	"sync"
	"time"
)

const (
	// maxWaitingBytes bounds the memory of all calls that wait for a seat.
	maxWaitingBytes = 128 << 20
	// maxLightCall is how long a call may keep a light seat. Then it counts as heavy.
	maxLightCall = 2 * heavyUsage
	// sweepInterval is the least time between two searches for idle flows.
	sweepInterval = time.Second
)

// class selects the seats of a flow.
type class int

const (
	light class = iota
	heavy
)

// Queue is the admission queue of one server. Safe for concurrent use.
type Queue struct {
	processors  func() int
	onThrottled func(Key)

	mu      sync.Mutex
	root    branch
	flows   map[Key]*flow
	seats   int        // of each class
	seated  [2][]*Call // by class, the oldest first
	pauses  pauses
	writers writers
	waited  time.Duration // by all calls so far
	swept   time.Time
	wakeAt  time.Time // of the earliest timer that will call dispatch
}

// New returns an empty Queue. It calls onThrottled at most once a minute for each throttled flow.
func New(onThrottled func(Key)) *Queue {
	return &Queue{processors: func() int { return runtime.GOMAXPROCS(0) }, onThrottled: onThrottled, flows: map[Key]*flow{}}
}

// Stats returns the number of waiting calls, and the sum of all waits that have ended.
func (q *Queue) Stats() (waiting int, waited time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.root.waiting, q.waited
}

// The methods below are called with mu held.

// flowOf returns the flow of a key, which it creates if necessary.
func (q *Queue) flowOf(key Key, now time.Time) *flow {
	if now.Sub(q.swept) >= sweepInterval {
		q.sweep(now)
	}
	f := q.flows[key]
	if f == nil {
		f = newFlow(q.root.child(key.Team).child(key.Caller).child(key.Method))
		q.flows[key] = f
	}
	return f
}

// sweep forgets idle flows. It also follows the number of processors, which a container can change.
func (q *Queue) sweep(now time.Time) {
	q.swept = now
	q.seats = max(q.processors()/2, 1)
	for key, f := range q.flows {
		if f.isIdle(now) {
			delete(q.flows, key)
			f.leaf.remove()
		}
	}
}

// dispatch gives the free seats to waiting calls.
func (q *Queue) dispatch(now time.Time) {
	for len(q.seated[light]) > 0 && now.Sub(q.seated[light][0].seatedAt) >= maxLightCall {
		slow := q.seated[light][0]
		slow.freeSeat(now)
		slow.class = heavy
		slow.takeSeat(now) // even if none is free
	}
	for {
		c := q.root.pick(now, func(f *flow) *Call { return q.candidate(f, now) })
		if c == nil {
			return
		}
		c.class = c.flow.class(now)
		q.endWait(c, now, nil)
		c.flow.begin(c)
		if c.Seatless {
			q.charge(c, c.Overhead, now)
		} else {
			c.takeSeat(now)
			c.flow.leaf.charge(c.Overhead, now) // rests follow only the measured time
		}
		if c.Writes && c.class == light {
			q.pauses.yieldTo(c, now)
		}
	}
}

// candidate returns the call of a flow that could run now, or nil.
func (q *Queue) candidate(f *flow, now time.Time) *Call {
	maxRunning := window
	if q.writers.isAlone(f, now) {
		maxRunning = loneWindow
	}
	c, retryAt := f.next(maxRunning, now)
	class := f.class(now)
	switch {
	case c == nil:
		q.wake(retryAt, now)
		return nil
	case class == heavy && now.Before(q.pauses.end()):
		q.wake(q.pauses.end(), now)
		return nil
	case c.Seatless:
		return c
	case class == light && len(q.seated[light]) >= q.seats:
		q.wake(q.seated[light][0].seatedAt.Add(maxLightCall), now)
		return nil
	case len(q.seated[class]) >= q.seats:
		return nil
	}
	return c
}

// wake makes sure that dispatch runs again by some time, if that is in the future.
func (q *Queue) wake(at, now time.Time) {
	hasTimer := q.wakeAt.After(now) && !q.wakeAt.After(at)
	if hasTimer || !at.After(now) {
		return
	}
	q.wakeAt = at
	time.AfterFunc(at.Sub(now), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.dispatch(time.Now())
	})
}

// charge adds processor time to a call and to all shares above it.
func (q *Queue) charge(c *Call, took time.Duration, now time.Time) {
	c.took += took
	c.flow.leaf.charge(took, now)
	if c.class == heavy && !q.writers.isAlone(c.flow, now) { // a rest would split its batch
		q.pauses.addWork(took/time.Duration(q.seats), now)
	}
}

// endWait takes a call out of the queue, with a refusal or to let it run.
func (q *Queue) endWait(c *Call, now time.Time, refusal error) {
	waited := now.Sub(c.waitsSince)
	q.waited += waited
	hadToWait := waited > 0 || refusal != nil
	if hadToWait && c.flow.class(now) == heavy && c.flow.backlog.add(waited, now) {
		go q.onThrottled(c.Key)
	}
	c.flow.remove(c)
	c.verdict <- refusal
}

// shed refuses calls until the rest fits in memory. They are those of the longest queue, so a full
// queue costs other callers nothing.
func (q *Queue) shed(now time.Time) {
	for q.root.bytes > maxWaitingBytes {
		q.endWait(q.root.largest().last(), now, ErrFull)
	}
}
