package simulation

import (
	"context"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// network connects machines as TCP does: a link that is cut holds data back until it is mended, or
// the connection is reset.
type network struct {
	delay time.Duration // of a sound link

	mu          sync.Mutex // also guards all connections
	impairments []*impairment
	listeners   map[string]*listener // by machine
	conns       map[*conn]struct{}
	mended      news
}

// impairment is a fault of the links from one machine to another. An empty name stands for all.
type impairment struct {
	from, to string
	delay    time.Duration
	cut      bool
	// paused holds data back too, but the kernel still accepts connections.
	paused bool
}

func newNetwork(delay time.Duration) *network {
	return &network{delay: delay, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}}
}

// impair adds a fault.
func (n *network) impair(i impairment) (mend func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.impairments = append(n.impairments, &i)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.impairments = slices.DeleteFunc(n.impairments, func(other *impairment) bool { return other == &i })
		n.mended.announce()
		for c := range n.conns {
			c.changed.announce()
		}
	}
}

// impairBoth is impair in both directions.
func (n *network) impairBoth(i impairment) (mend func()) {
	back := i
	back.from, back.to = i.to, i.from
	return together(n.impair(i), n.impair(back))
}

// link returns the sum of all faults from one machine to another. n.mu must be held.
func (n *network) link(from, to string) impairment {
	sum := impairment{delay: n.delay}
	for _, i := range n.impairments {
		if from != to && (i.from == "" || i.from == from) && (i.to == "" || i.to == to) {
			sum.delay, sum.cut, sum.paused = sum.delay+i.delay, sum.cut || i.cut, sum.paused || i.paused
		}
	}
	return sum
}

// reset breaks all connections of a machine. Data that has not arrived is lost.
func (n *network) reset(machine string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.local == machine || c.remote == machine {
			c.queue = []segment{{at: time.Now(), err: syscall.ECONNRESET}}
			c.changed.announce()
		}
	}
}

// sockets are those of one process.
type sockets struct {
	network *network
	machine string
	closed  bool // guarded by network.mu
}

// close ends the listener and all connections, as the end of the process does.
func (s *sockets) close() {
	n := s.network
	n.mu.Lock()
	defer n.mu.Unlock()
	s.closed = true
	if l := n.listeners[s.machine]; l != nil && l.owner == s {
		l.close()
	}
	for c := range n.conns {
		if c.owner == s {
			c.close()
		}
	}
}

func (s *sockets) dial(ctx context.Context, address string) (net.Conn, error) {
	n := s.network
	to, _, _ := net.SplitHostPort(address)
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: addr(address), Err: err}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for began := time.Now(); ; {
		there, back := n.link(s.machine, to), n.link(to, s.machine)
		answered := began.Add(there.delay + back.delay)
		switch l := n.listeners[to]; {
		case ctx.Err() != nil:
			return fail(ctx.Err())
		case s.closed:
			return fail(net.ErrClosed)
		case there.cut || back.cut:
			n.mended.await(&n.mu, time.Time{}, ctx.Done())
		case time.Now().Before(answered):
			n.mended.await(&n.mu, answered, ctx.Done())
		case l == nil:
			return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
		default:
			client, server := &conn{owner: s, local: s.machine, remote: to}, &conn{owner: l.owner, local: to, remote: s.machine}
			client.peer, server.peer = server, client
			n.conns[client], n.conns[server] = struct{}{}, struct{}{}
			l.backlog = append(l.backlog, server)
			l.changed.announce()
			return client, nil
		}
	}
}

func (s *sockets) listen() net.Listener {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	l := &listener{owner: s, closed: s.closed}
	if !s.closed {
		s.network.listeners[s.machine] = l
	}
	return l
}

type listener struct {
	owner   *sockets
	backlog []*conn
	closed  bool
	changed news
}

func (l *listener) Accept() (net.Conn, error) {
	mu := &l.owner.network.mu
	mu.Lock()
	defer mu.Unlock()
	for len(l.backlog) == 0 && !l.closed {
		l.changed.await(mu, time.Time{}, nil)
	}
	if l.closed {
		return nil, net.ErrClosed
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.owner.network.mu.Lock()
	defer l.owner.network.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) close() {
	if l.closed {
		return
	}
	l.closed = true
	delete(l.owner.network.listeners, l.owner.machine)
	for _, c := range l.backlog {
		c.close()
	}
	l.changed.announce()
}

func (l *listener) Addr() net.Addr { return addressOf(l.owner.machine) }

type addr string

func addressOf(machine string) addr { return addr(machine + ":7380") }

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }
