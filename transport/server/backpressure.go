package server

import (
	"runtime"
	"sync"
	"time"
)

// A refusal costs about as much as a cheap call. Clients that retry without a pause would keep a
// full server busy with refusals alone. So after a refusal, the server does not read from that
// connection for a while. The pauses line up over all connections, and grow with the rate of
// refusals.

const (
	// A call that has waited longer than quickRefusal has had its pause.
	quickRefusal    = 50 * time.Millisecond
	refusalInterval = 500 * time.Microsecond
	// maxReadPause is well below the time in which either side expects the answer to a ping.
	maxReadPause = time.Second
)

// refusalPacer spaces out refusals. The zero value is ready. Safe for concurrent use.
type refusalPacer struct {
	mu   sync.Mutex
	last time.Time
}

// next returns when the client that was just refused may be heard again.
func (p *refusalPacer) next() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = time.Now().Add(min(max(time.Until(p.last), 0)+refusalInterval, maxReadPause))
	return p.last
}

// slowDown pauses the connection, unless it also carries heartbeats or the calls of other people.
func (c *conn) slowDown() {
	if !c.isVital.Load() && c.remote.Name.Node() == "" {
		c.resumeAt.Store(new(c.s.refusalPacer.next()))
	}
}

// awaitResume waits for the end of a pause.
func (c *conn) awaitResume() {
	if at := c.resumeAt.Swap(nil); at != nil {
		time.Sleep(time.Until(*at))
	}
}

// A connection with over manyStreams open streams is read in portions of so many bytes.
const manyStreams, portionBytes = 128, 1 << 10

// portion returns the part of a buffer for the next read. The members of one client report at the
// same moment, and each message wakes a goroutine. Raft must not queue behind hundreds of those.
func (c *conn) portion(b []byte) []byte {
	c.mu.Lock()
	isCrowded := len(c.uploads) > manyStreams
	c.mu.Unlock()
	if !isCrowded {
		return b
	}
	runtime.Gosched()
	return b[:min(len(b), portionBytes)]
}
