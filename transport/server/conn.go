package server

import (
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"muster/transport/mux"
)

const (
	// maxUnfinished bounds the memory for requests that have not arrived completely, over all
	// connections. gRPC buffers them and has no such limit. A hundred sessions of 10,000 procs that
	// connect to a new leader at once send 28 MB of hellos.
	maxUnfinished = 32 << 20
	// callCost is the memory of a call that waits for its request: mostly a stack.
	callCost = 11 << 10
	// arrivalTimeout is the time within which a request, or one message of a stream, must arrive.
	arrivalTimeout = defaultDeadline
	// lateInterval is the least time between two searches for late messages. Pings keep them going on
	// a connection that is otherwise idle.
	lateInterval = time.Second
)

// listener accepts connections that count the memory of their clients.
type listener struct {
	net.Listener
	s *Server
}

func (l listener) Accept() (net.Conn, error) {
	inner, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newConn(inner, l.s), nil
}

// conn is a client's connection. It follows the frames in both directions to know which messages
// have not arrived completely.
type conn struct {
	net.Conn
	s      *Server
	remote *remote
	closed atomic.Bool
	hungUp atomic.Bool // the client has closed it first
	last   recognized

	// These two are only for a call over HTTP/1.
	encoded   *encodingEnd
	bodyBytes int

	isVital  atomic.Bool               // it has carried a session or a forwarded call
	resumeAt atomic.Pointer[time.Time] // see slowDown

	wrong    atomic.Int32 // calls without a valid credential
	doubting atomic.Bool  // see admitDoubtful

	mu       sync.Mutex
	uploads  map[uint32]*upload    // by number of the open HTTP/2 stream
	requests map[*request]struct{} // complete, but the client has not ended the call
	searched time.Time             // for late messages
	in, out  frames
	used     int // memory for unfinished requests
	charged  int // part of used that the budget knows
}

func newConn(inner net.Conn, s *Server) *conn {
	c := &conn{Conn: inner, s: s, uploads: map[uint32]*upload{}, requests: map[*request]struct{}{}, in: frames{left: prefaceSize}}
	c.remote = &remote{mux.RemoteOf(inner), c}
	return c
}

// remote is the client's address. It leads a handler to the connection of its call.
type remote struct {
	*mux.Remote
	conn *conn
}

func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(c.portion(b))
	c.awaitResume()
	c.noteHangUp(err)
	if c.received(b[:n], time.Now()) {
		c.s.cfg.Limited(LimitArrival)
		_ = c.Close()
	}
	return n, err
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.noteHangUp(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	for b = b[:n]; len(b) > 0; {
		var begins bool
		if _, begins, b = c.out.next(b); begins && c.out.last() {
			c.end(c.out.stream)
		}
	}
	c.charge()
	return n, err
}

func (c *conn) noteHangUp(err error) {
	if err != nil && !c.closed.Load() && !os.IsTimeout(err) {
		c.hungUp.Store(true)
	}
}

// wasCutOff reports whether the server has closed the connection, as after unanswered pings.
func (c *conn) wasCutOff() bool { return c.closed.Load() && !c.hungUp.Load() }

func (c *conn) Close() error {
	c.release()
	return c.Conn.Close()
}

// release returns its memory to the budgets.
func (c *conn) release() {
	c.closed.Store(true)
	c.s.unfinished.forget(c)
	c.s.unread.forget(c)
}

// received follows the bytes that the client has sent. It reports whether a message is late.
func (c *conn) received(b []byte, now time.Time) (late bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(b) > 0 {
		var payload []byte
		var begins bool
		payload, begins, b = c.in.next(b)
		c.followFrame(payload, begins, now)
	}
	c.charge()
	if now.Sub(c.searched) < lateInterval {
		return false
	}
	c.searched = now
	return c.hasLateMessage(now)
}

// followFrame applies one result of frames.next to the upload of the current frame's stream. Called
// with mu held.
func (c *conn) followFrame(payload []byte, begins bool, now time.Time) {
	u := c.uploads[c.in.stream]
	switch {
	case u == nil && begins && c.in.kind == typeHeaders:
		u = &upload{since: now}
		c.uploads[c.in.stream] = u
	case u == nil:
		return
	case c.in.kind == typeData && begins:
		u.beginFrame(c.in.size, c.in.flags&flagPadded != 0)
	case c.in.kind == typeData:
		u.read(payload, now)
	}
	isWithinHeader := !begins && payload == nil
	if c.in.left == 0 && !isWithinHeader {
		c.endFrame(u)
	}
}

// hasLateMessage reports whether a message or a request has exceeded arrivalTimeout. Called with mu
// held.
func (c *conn) hasLateMessage(now time.Time) bool {
	for _, u := range c.uploads {
		if u.unfinished() && now.Sub(u.since) > arrivalTimeout {
			return true
		}
	}
	for q := range c.requests {
		if now.Sub(q.since) > arrivalTimeout {
			return true
		}
	}
	return false
}

// endFrame counts the memory of an upload at the end of a frame. Called with mu held.
func (c *conn) endFrame(u *upload) {
	if c.in.last() {
		c.end(c.in.stream)
		return
	}
	c.used -= u.used
	if u.completed {
		u.used = 0
	}
	if u.unfinished() {
		u.used = max(u.used, callCost) + u.frameCost
	}
	u.completed, u.frameCost = false, 0
	c.used += u.used
}

// end forgets a stream that the client or the server has ended. Called with mu held.
func (c *conn) end(stream uint32) {
	if u := c.uploads[stream]; u != nil {
		c.used -= u.used
		delete(c.uploads, stream)
	}
}

// charge passes changes of used on to the budget. Called with mu held.
func (c *conn) charge() {
	if change := c.used - c.charged; change != 0 {
		c.charged = c.used
		c.s.unfinished.add(c, change)
	}
}
