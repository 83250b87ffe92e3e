package raftnodetest

import (
	"context"
	"net"
	"os"
	"syscall"
	"time"
)

// Sockets are those of one process. Once closed they stay so, even if another process takes their
// address: goroutines that outlive a killed process reach nobody.
type Sockets struct {
	network          *Network
	address, machine string
	closed           bool
}

// NewSockets returns those of a new process at an address.
func (n *Network) NewSockets(address string) *Sockets {
	return n.socketsAt(address, func(*Sockets) bool { return false })
}

// socketsAt returns the newest sockets of an address, or new ones if there are none that fit.
func (n *Network) socketsAt(address string, fit func(*Sockets) bool) *Sockets {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s := n.sockets[address]; s == nil || fit != nil && !fit(s) {
		n.sockets[address] = &Sockets{network: n, address: address, machine: machineOf(address)}
	}
	return n.sockets[address]
}

// Listen listens as the newest process at an address, or as a new one if that was killed.
func (n *Network) Listen(address string) net.Listener {
	return n.socketsAt(address, func(s *Sockets) bool { return !s.closed }).Listen()
}

// Dialer returns the Dial of the newest process at an address.
func (n *Network) Dialer(from string) func(ctx context.Context, address string) (net.Conn, error) {
	return n.socketsAt(from, nil).Dial
}

// Kill closes the sockets of the newest process at an address.
func (n *Network) Kill(address string) { n.socketsAt(address, nil).Close() }

// Close closes the listener and all connections, as the end of the process does.
func (s *Sockets) Close() {
	n := s.network
	n.mu.Lock()
	defer n.mu.Unlock()
	s.closed = true
	if l := n.listeners[s.address]; l != nil && l.owner == s {
		l.close()
	}
	n.closeConns(func(c *conn) bool { return c.owner == s })
}

// Dial connects to an address. Without a listener it returns ECONNREFUSED. Over a cut or blocked
// link it waits until the link is mended or the context ends.
func (s *Sockets) Dial(ctx context.Context, address string) (net.Conn, error) {
	n, to := s.network, machineOf(address)
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: addr(address), Err: err}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for began := time.Now(); ; {
		there, back := n.link(s.machine, to), n.link(to, s.machine)
		answered := began.Add(there.Delay + back.Delay)
		switch l := n.listeners[address]; {
		case ctx.Err() != nil:
			return fail(ctx.Err())
		case s.closed:
			return fail(os.NewSyscallError("connect", syscall.ENETDOWN))
		case there.drops || there.Blocked || back.Blocked:
			n.mended.await(&n.mu, time.Time{}, ctx.Done())
		case !hasPassed(answered):
			n.mended.await(&n.mu, answered, ctx.Done())
		case l == nil || there.refuses:
			return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
		default:
			client, server := &conn{network: n, owner: s, dialled: true}, &conn{network: n, owner: l.owner}
			client.peer, server.peer = server, client
			if n.newTap != nil {
				client.tap = n.newTap(s.machine, to)
				server.tap = client.tap
			}
			n.conns[client], n.conns[server] = struct{}{}, struct{}{}
			l.backlog = append(l.backlog, server)
			l.changed.announce()
			return client, nil
		}
	}
}

// Listen listens at the address of the process. It panics if the address is in use.
func (s *Sockets) Listen() net.Listener {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	l := &listener{owner: s, closed: s.closed}
	if !s.closed {
		if s.network.listeners[s.address] != nil {
			panic("address in use: " + s.address)
		}
		s.network.listeners[s.address] = l
	}
	return l
}

type listener struct {
	owner   *Sockets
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
	delete(l.owner.network.listeners, l.owner.address)
	for _, c := range l.backlog {
		c.close()
	}
	l.changed.announce()
}

func (l *listener) Addr() net.Addr { return addr(l.owner.address) }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }
