package raftnodetest

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// bufferSize is how many unread bytes a connection holds in each direction before writes block.
const bufferSize = 64 << 10

// conn is one end of a connection. Its private methods are called with the network's mutex held.
type conn struct {
	network *Network
	owner   *Sockets
	peer    *conn
	dialled bool
	tap     Tap // may be nil

	queue              []segment // on their way here, or unread
	queued             int       // bytes
	lostData, closed   bool
	readable, writable direction
}

// segment is some data, or the end of a connection.
type segment struct {
	at   time.Time // of its arrival
	data []byte
	err  error
}

// direction is where the readers of a connection wait, or its writers.
type direction struct {
	news
	deadline time.Time
}

// link returns the faults on the way to the other end.
func (c *conn) link() Fault { return c.network.link(c.owner.machine, c.peer.owner.machine) }

func (c *conn) Read(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for {
		wake := c.readable.deadline
		switch link := c.peer.link(); {
		case c.closed:
			return 0, net.ErrClosed
		case hasPassed(wake):
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case len(c.queue) == 0 || link.Blocked || link.Paused:
		case hasPassed(c.queue[0].at):
			return c.take(b)
		case isSooner(c.queue[0].at, wake):
			wake = c.queue[0].at
		}
		c.readable.await(&c.network.mu, wake, nil)
	}
}

// take reads the segments that have arrived.
func (c *conn) take(b []byte) (read int, err error) {
	if err := c.queue[0].err; err != nil {
		return 0, err
	}
	for len(c.queue) > 0 && read < len(b) && c.queue[0].err == nil && hasPassed(c.queue[0].at) {
		first := &c.queue[0]
		n := copy(b[read:], first.data)
		if read, first.data = read+n, first.data[n:]; len(first.data) == 0 {
			c.queue = c.queue[1:]
		}
	}
	c.queued -= read
	c.peer.writable.announce()
	return read, nil
}

func (c *conn) Write(b []byte) (written int, err error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for {
		n := len(b) - written
		switch {
		case c.closed:
			return written, net.ErrClosed
		case c.network.Unbounded || c.link().drops:
		case c.peer.closed:
			return written, io.ErrClosedPipe
		case hasPassed(c.writable.deadline):
			return written, os.ErrDeadlineExceeded
		default:
			n = min(n, bufferSize-c.peer.queued)
		}
		if n > 0 {
			c.send(segment{data: bytes.Clone(b[written:][:n])})
		}
		if written += n; written == len(b) {
			return written, nil
		}
		c.writable.await(&c.network.mu, c.writable.deadline, nil)
	}
}

func (c *conn) send(s segment) {
	link, to := c.link(), c.peer
	if c.tap != nil && s.err == nil {
		link.Delay += c.tap(c.dialled, s.data)
	}
	if link.drops || to.closed {
		c.lostData = true
		return
	}
	s.at = time.Now().Add(link.Delay)
	if stall := c.network.stall; stall != nil && s.err == nil {
		prompt, late := stall(c.owner.machine, to.owner.machine, s.data)
		to.enqueue(segment{at: s.at, data: s.data[:prompt]})
		s = segment{at: s.at.Add(late), data: s.data[prompt:]}
	}
	to.enqueue(s)
}

func (c *conn) enqueue(s segment) {
	if len(s.data) == 0 && s.err == nil {
		return
	}
	c.queue = append(c.queue, s)
	c.queued += len(s.data)
	if len(c.queue) == 1 {
		c.readable.announce()
	}
}

// Close closes this end. Over a cut link the other end detects it only after Heal.
func (c *conn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.close()
	return nil
}

func (c *conn) close() {
	if c.closed {
		return
	}
	c.closed = true
	delete(c.network.conns, c)
	c.send(segment{err: io.EOF})
	c.readable.announce()
	c.writable.announce()
	c.peer.writable.announce()
}

func (c *conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.readable.setDeadline(c, t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.writable.setDeadline(c, t) }
func (c *conn) LocalAddr() net.Addr                { return addr(c.owner.address) }
func (c *conn) RemoteAddr() net.Addr               { return c.peer.LocalAddr() }

func (d *direction) setDeadline(c *conn, t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	if isSooner(t, d.deadline) { // else a caller that waits finds it when the old one has passed
		d.announce()
	}
	d.deadline = t
	return nil
}

// For hasPassed and isSooner, the zero time means never.
func hasPassed(t time.Time) bool      { return !t.IsZero() && !time.Now().Before(t) }
func isSooner(t, than time.Time) bool { return !t.IsZero() && (than.IsZero() || t.Before(than)) }

// news wakes goroutines that wait for a change. The mutex of its owner guards it.
type news struct{ next chan struct{} }

func (n *news) announce() {
	if n.next != nil {
		close(n.next)
		n.next = nil
	}
}

// await releases mu until the next announcement, or until a time unless that is zero.
func (n *news) await(mu *sync.Mutex, until time.Time, done <-chan struct{}) {
	if n.next == nil {
		n.next = make(chan struct{})
	}
	next := n.next
	mu.Unlock()
	defer mu.Lock()
	var expired <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-next:
	case <-expired:
	case <-done:
	}
}
