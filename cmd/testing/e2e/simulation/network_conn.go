package simulation

import (
	"bytes"
	"io"
	"net"
	"os"
	"time"
)

// conn is one end of a connection. Writes never wait, since their callers hold mutexes.
type conn struct {
	owner         *sockets
	local, remote string
	peer          *conn

	queue    []segment // on their way here
	deadline time.Time // of reads
	closed   bool
	changed  news
}

// segment is some data, or the end of a connection.
type segment struct {
	at   time.Time // of its arrival
	data []byte
	err  error
}

func (c *conn) Read(b []byte) (int, error) {
	n := c.owner.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		now, wake := time.Now(), c.deadline
		if c.closed {
			return 0, net.ErrClosed
		}
		if !wake.IsZero() && !now.Before(wake) {
			return 0, os.ErrDeadlineExceeded
		}
		if link := n.link(c.remote, c.local); len(c.queue) > 0 && !link.cut && !link.paused {
			next := c.queue[0].at
			if !now.Before(next) {
				return c.take(b, now)
			}
			if wake.IsZero() || next.Before(wake) {
				wake = next
			}
		}
		c.changed.await(&n.mu, wake, nil)
	}
}

// take reads the segments that have arrived.
func (c *conn) take(b []byte, now time.Time) (read int, err error) {
	if err := c.queue[0].err; err != nil {
		return 0, err
	}
	for len(c.queue) > 0 && read < len(b) && c.queue[0].err == nil && !now.Before(c.queue[0].at) {
		first := &c.queue[0]
		n := copy(b[read:], first.data)
		if read, first.data = read+n, first.data[n:]; len(first.data) == 0 {
			c.queue = c.queue[1:]
		}
	}
	return read, nil
}

func (c *conn) Write(b []byte) (int, error) {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	if len(b) > 0 {
		c.send(segment{data: bytes.Clone(b)})
	}
	return len(b), nil
}

func (c *conn) send(s segment) {
	if c.peer.closed {
		return
	}
	s.at = time.Now().Add(c.owner.network.link(c.local, c.remote).delay)
	if c.peer.queue = append(c.peer.queue, s); len(c.peer.queue) == 1 {
		c.peer.changed.announce()
	}
}

func (c *conn) Close() error {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	c.close()
	return nil
}

func (c *conn) close() {
	if c.closed {
		return
	}
	c.closed = true
	delete(c.owner.network.conns, c)
	c.send(segment{err: io.EOF})
	c.changed.announce()
}

func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.owner.network.mu.Lock()
	defer c.owner.network.mu.Unlock()
	sooner := !t.IsZero() && (c.deadline.IsZero() || t.Before(c.deadline))
	if c.deadline = t; sooner { // else a reader finds the new deadline when the old one has passed
		c.changed.announce()
	}
	return nil
}

func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return addressOf(c.local) }
func (c *conn) RemoteAddr() net.Addr             { return addressOf(c.remote) }
