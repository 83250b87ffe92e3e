package admit

import (
	"cmp"
	"container/list"
	"time"
)

// A flow finishes what it has begun before it begins more. If 500 listings of ten pages advanced
// side by side, all would miss their deadlines together. So later pages go first. And while many
// calls wait, a listing keeps its place between two pages, however slowly its client reads them.

const (
	// window bounds the weight of a flow's calls that have begun and not ended. So only few of its
	// writes are in the log ahead of another caller's, and a follower forwards only few calls.
	window = 32
	// loneWindow applies to writes if no other client has written for sharedFor. Larger batches let a
	// bulk submission share log entries and plans.
	loneWindow, sharedFor = 512, 5 * time.Second
	// A flow is heavy above this usage, or this number of calls.
	heavyUsage, heavyCalls = horizon / 20, 8
	// maxListings bounds the paged listings of a flow with a backlog.
	maxListings = 8
	// pageTimeout is how long a listing keeps its place without asking for the next page.
	pageTimeout = time.Second
)

// flow is the calls of one caller to one method.
type flow struct {
	leaf   *branch
	writes bool

	// Waiting calls are served in this order.
	resumed      list.List             // of *Call: those that need their seat back
	laterPages   list.List             // of *Call
	turns        list.List             // of *list.List: the new calls of each connection
	byConnection map[any]*list.Element // of turns

	running   int           // weight of the calls that have begun
	usualCost time.Duration // a moving average
	nextPages []time.Time   // until when each listing between two pages keeps its place; ascending
	continued time.Time     // when a later page was last requested
	backlog   backlog
}

func newFlow(leaf *branch) *flow {
	leaf.flow = &flow{leaf: leaf, byConnection: map[any]*list.Element{}}
	return leaf.flow
}

func (f *flow) class(now time.Time) class {
	isPartOfFlood := f.usualCost > time.Millisecond && f.leaf.parent.usage(now) > 2*heavyUsage // a script may call many methods
	if isPartOfFlood || f.running+f.leaf.waiting > heavyCalls || f.leaf.usage(now) > heavyUsage {
		return heavy
	}
	return light
}

// isIdle reports whether there is nothing to remember of the flow.
func (f *flow) isIdle(now time.Time) bool {
	return f.running+f.leaf.waiting == 0 && f.leaf.usage(now) < time.Millisecond && !f.backlog.isThrottled(now)
}

// add makes a call wait.
func (f *flow) add(c *Call, now time.Time) {
	f.writes = c.Writes
	switch {
	case c.hasBegun:
		c.line = &f.resumed
	case c.Continues:
		f.continued = now
		f.nextPages = f.nextPages[min(1, len(f.nextPages)):]
		c.line = &f.laterPages
	default:
		if f.byConnection[c.Connection] == nil {
			f.byConnection[c.Connection] = f.turns.PushBack(list.New())
		}
		c.line = f.byConnection[c.Connection].Value.(*list.List)
	}
	c.place = c.line.PushBack(c)
	f.leaf.addWaiting(1, c.memory())
}

// remove undoes add.
func (f *flow) remove(c *Call) {
	c.line.Remove(c.place)
	if turn := f.byConnection[c.Connection]; turn != nil && turn.Value.(*list.List).Len() == 0 {
		f.turns.Remove(turn)
		delete(f.byConnection, c.Connection)
	}
	c.line = nil
	f.leaf.addWaiting(-1, -c.memory())
}

// next returns the waiting call whose turn it is. It returns nil if the flow must finish something
// first, and then the time at which that changes by itself, if any.
func (f *flow) next(maxRunning int, now time.Time) (c *Call, retryAt time.Time) {
	for len(f.nextPages) > 0 && !now.Before(f.nextPages[0]) {
		f.nextPages = f.nextPages[1:]
	}
	// A caller that reads only first pages must not wait for second ones.
	pagingEnds := f.continued.Add(pageTimeout)
	keepsPlaces := f.leaf.waiting > maxListings && now.Before(pagingEnds)
	switch {
	case f.resumed.Len() > 0:
		c = f.resumed.Front().Value.(*Call)
	case f.running >= maxRunning:
	case f.laterPages.Len() > 0:
		c = f.laterPages.Front().Value.(*Call)
	case keepsPlaces && f.running+len(f.nextPages) >= maxListings:
		retryAt = pagingEnds
	default:
		c = f.turns.Front().Value.(*list.List).Front().Value.(*Call)
	}
	return c, retryAt
}

// last returns the waiting call whose refusal wastes the least. Of the last two connections it
// takes the one with more calls, since the very last may be another person who has just come.
func (f *flow) last() *Call {
	line := &f.resumed
	if f.laterPages.Len() > 0 {
		line = &f.laterPages
	}
	if turn := f.turns.Back(); turn != nil {
		line = turn.Value.(*list.List)
		if before := turn.Prev(); before != nil && before.Value.(*list.List).Len() >= line.Len() {
			line = before.Value.(*list.List)
		}
	}
	return line.Back().Value.(*Call)
}

// begin notes the turn of a call.
func (f *flow) begin(c *Call) {
	if c.hasBegun {
		return
	}
	c.hasBegun = true
	f.running += c.weight()
	if turn := f.byConnection[c.Connection]; turn != nil {
		f.turns.MoveToBack(turn)
	}
}

func (f *flow) end(c *Call, hasNextPage bool, now time.Time) {
	f.running -= c.weight()
	f.usualCost += (c.took - f.usualCost) / 8
	if hasNextPage {
		f.nextPages = append(f.nextPages, now.Add(pageTimeout))
	}
}

// writers finds out whether a single client writes.
type writers struct {
	caller      string // of the last write
	connection  any
	lastWrite   time.Time
	sharedUntil time.Time
}

func (w *writers) add(write *Call, now time.Time) {
	isOtherConnection := write.Connection != nil && w.connection != nil && write.Connection != w.connection
	if write.Caller != w.caller || isOtherConnection {
		w.sharedUntil = w.lastWrite.Add(sharedFor)
	}
	w.caller, w.connection, w.lastWrite = write.Caller, cmp.Or(write.Connection, w.connection), now
}

// isAlone reports whether a flow has the log to itself.
func (w *writers) isAlone(f *flow, now time.Time) bool { return f.writes && now.After(w.sharedUntil) }
