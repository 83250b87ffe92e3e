package system

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// batchDelay is how long a heartbeat waits for others, so that they share an entry. Leases start
	// after this delay, so it also delays the detection of dead members.
	batchDelay = 10 * time.Millisecond
	// largeBatchDelay applies after a batch of largeBatch sessions or more. There, fewer entries
	// save more CPU than the longer delay costs.
	largeBatchDelay = 25 * time.Millisecond
	largeBatch      = 128
	// hostBatchDelay applies while only hosts wait. There are thousands, each in a session of its own,
	// and a lost one costs more than this time in any case.
	hostBatchDelay = 500 * time.Millisecond
	// delayShare limits both delays to this fraction of the shortest lease.
	delayShare = 60
	// fullBatch is the number of waiting ranks that ends the delay.
	fullBatch = 4096
)

// collector batches the reports of all sessions for the next entry. It keeps at most one waiting
// report per session and merges newer ones into it, so that a heartbeat is never refused.
type collector struct {
	state     State
	poke      func()
	maxDelay  time.Duration
	reporters atomic.Uint64 // the serial of the latest one
	actors    actorReporters

	mu        sync.Mutex
	queue     []*reporter // ascending tickets
	lastBatch int         // sessions in the last batch
	tickets   uint64
	ranks     int // of all queued reporters
	timer     *time.Timer
	due       time.Time // of timer
	spare     []*batch  // for reuse
}

func newCollector(s State, poke func()) *collector {
	return &collector{state: s, poke: poke, maxDelay: hostBatchDelay}
}

// sendSoon ends the wait of what is queued, at the latest after the delay of a heartbeat that
// arrives now. Called with mu held.
func (c *collector) sendSoon(ofHost bool) {
	delay := batchDelay
	switch {
	case ofHost:
		delay = hostBatchDelay
	case c.lastBatch >= largeBatch:
		delay = largeBatchDelay
	}
	due := time.Now().Add(min(delay, c.maxDelay))
	if c.timer == nil {
		c.timer, c.due = time.AfterFunc(time.Until(due), c.poke), due
	} else if due.Before(c.due) {
		c.timer.Reset(time.Until(due))
		c.due = due
	}
}

// enqueue is called with mu held.
func (c *collector) enqueue(r *reporter) {
	c.tickets++
	r.queued, r.ticket = true, c.tickets
	c.queue = append(c.queue, r)
	c.ranks += r.ranks
}

// lastTicket returns the ticket of the latest report.
func (c *collector) lastTicket() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tickets
}

// taken reports whether all reports up to a ticket have been taken.
func (c *collector) taken(ticket uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queue) == 0 || c.queue[0].ticket > ticket
}

// hasBacklog reports whether the last batch left reports that need not wait any longer.
func (c *collector) hasBacklog() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queue) > 0 && c.timer == nil
}

// take returns a batch of about space bytes, or nil. If the detailed reports of a session do not
// all fit, the rest stays queued and the session is acknowledged with the last of them. The
// caller must recycle the batch.
func (c *collector) take(space int) *batch {
	b := c.fill(space)
	if b == nil {
		return nil
	}
	c.actors.prune(c.state)
	b.expand()
	for more := true; more; {
		c.state.Read(func(s *fsm.State) { more = b.pack(s) })
	}
	return b
}

func (c *collector) fill(space int) *batch {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
		c.timer = nil
	}
	if len(c.queue) == 0 || space <= 0 {
		return nil
	}
	b := &batch{}
	if n := len(c.spare); n > 0 {
		b, c.spare = c.spare[n-1], c.spare[:n-1]
	}
	b.report = &musterv1.ReportBatch{}
	n := 0
	for n < len(c.queue) && space > 0 {
		r := c.queue[n]
		size, all := r.moveTo(b, space)
		space -= size
		if !all {
			break
		}
		b.acks = append(b.acks, ack{r, r.seq})
		c.ranks -= r.ranks
		r.queued = false
		n++
	}
	c.queue = slices.Delete(c.queue, 0, n)
	c.lastBatch = n
	return b
}

// recycle keeps a batch for reuse. The caller must not use it afterwards.
func (c *collector) recycle(b *batch) {
	b.reset()
	if cap(b.heartbeats) > maxSpare {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spare = append(c.spare, b)
}
