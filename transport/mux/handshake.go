package mux

import (
	"container/list"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"muster/transport/tlsconf"
)

// handshake secures a connection. It calls greeted when the client's first message is complete.
func (m *Mux) handshake(c net.Conn, greeted func()) (*tlsconf.Conn, error) {
	paced := &pacedConn{Conn: c}
	release := func() {}
	defer func() {
		paced.yield()
		paced.turns = nil
		release()
	}()
	return m.tls.Handshake(paced, func(isNode bool) error {
		if isNode {
			return nil
		}
		greeted()
		release = m.handshakes.Take(c)
		paced.turns, paced.deadline = &m.turns, time.Now().Add(speakTimeout)
		_ = c.SetDeadline(paced.deadline)
		return paced.await()
	})
}

// refuseTLS answers a handshake on a node without a secret. It reads on, since a close with unread
// data would reset the connection and discard the answer.
func refuseTLS(c net.Conn) {
	_, _ = io.WriteString(c, tlsconf.NoTLS)
	_, _ = io.CopyN(io.Discard, c, 1<<16)
}

// pacedConn has a turn while its handshake computes, and none while that waits for the client.
type pacedConn struct {
	net.Conn
	turns    *turns // nil before the greeting and after the handshake
	deadline time.Time
	hasTurn  bool
}

func (c *pacedConn) Read(b []byte) (int, error) {
	c.yield()
	n, err := c.Conn.Read(b)
	if err == nil && c.turns != nil {
		if err := c.await(); err != nil {
			return 0, err
		}
	}
	return n, err
}

func (c *pacedConn) Write(b []byte) (int, error) {
	c.yield()
	return c.Conn.Write(b)
}

func (c *pacedConn) await() error {
	if c.hasTurn = c.turns.take(originOf(c.RemoteAddr()), c.deadline); !c.hasTurn {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (c *pacedConn) yield() {
	if c.hasTurn {
		c.hasTurn = false
		c.turns.release()
	}
}

// turns bound the handshakes that compute at once. Addresses take turns. Within an address the
// newest waiter goes first, since under overload the clients of the oldest have given up. Safe for
// concurrent use.
type turns struct {
	mu      sync.Mutex
	free    int
	waiting map[any]*list.List // of chan struct{}, by origin; a list may be empty
	origins []any              // the keys of waiting, the next one first
}

// take reports whether the caller got a turn before the deadline.
func (t *turns) take(origin any, deadline time.Time) bool {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return true
	}
	queue := t.waiting[origin]
	if queue == nil {
		queue = list.New()
		t.waiting[origin], t.origins = queue, append(t.origins, origin)
	}
	granted := make(chan struct{}, 1)
	own := queue.PushBack(granted)
	t.mu.Unlock()
	select {
	case <-granted:
		return true
	case <-time.After(time.Until(deadline)):
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	queue.Remove(own)
	return len(granted) > 0
}

func (t *turns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.origins) > 0 {
		origin := t.origins[0]
		t.origins = t.origins[1:]
		if queue := t.waiting[origin]; queue.Len() > 0 {
			t.origins = append(t.origins, origin)
			queue.Remove(queue.Back()).(chan struct{}) <- struct{}{}
			return
		}
		delete(t.waiting, origin)
	}
	t.free++
}
