package mux

import (
	"net"
	"sync"
	"time"

	"muster/transport/tlsconf"
)

// Remote is the other end of one connection. RemoteAddr returns the same pointer each time, and no
// other connection returns it. Plain HTTP has none; use RemoteOf.
type Remote struct {
	net.Addr
	tlsconf.Peer
	identified func() // may be nil
}

// RemoteOf returns the other end of a connection. One that is not from a Mux counts as plain.
func RemoteOf(c net.Conn) *Remote {
	if r, ok := c.RemoteAddr().(*Remote); ok {
		return r
	}
	return &Remote{Addr: c.RemoteAddr()}
}

// Host returns the address without its port.
func (r *Remote) Host() string {
	if host, _, err := net.SplitHostPort(r.String()); err == nil {
		return host
	}
	return r.String()
}

// Identified ends the limits for strangers, since the caller has shown a valid credential.
func (r *Remote) Identified() {
	if r.identified != nil {
		r.identified()
	}
}

// tracked is a connection that Drop finds until it is closed.
type tracked struct {
	net.Conn
	remote Remote
	mux    *Mux
}

func (c *tracked) RemoteAddr() net.Addr { return &c.remote }

func (c *tracked) Close() error {
	c.mux.conns.Delete(c)
	c.remote.Identified()
	return c.Conn.Close()
}

// Track lets Drop close a connection that this node has dialled.
func (m *Mux) Track(c net.Conn, peer tlsconf.Peer) net.Conn { return m.track(c, peer, nil) }

func (m *Mux) track(c net.Conn, peer tlsconf.Peer, identified func()) net.Conn {
	t := &tracked{Conn: c, remote: Remote{c.RemoteAddr(), peer, identified}, mux: m}
	m.conns.Store(t, nil)
	return t
}

// Drop closes up to most connections that match, and returns their number. It spares plain HTTP,
// which probes use in every cluster.
func (m *Mux) Drop(most int, match func(tlsconf.Peer) bool) (closed int) {
	m.conns.Range(func(key, _ any) bool {
		if c := key.(*tracked); match(c.remote.Peer) {
			_ = c.Close()
			closed++
		}
		return closed < most
	})
	return closed
}

// awaitCredential closes a connection unless identified is called in time.
func (m *Mux) awaitCredential(c net.Conn) (identified func()) {
	release := m.strangers.Take(c)
	late := time.AfterFunc(identifyTimeout, func() {
		m.limited(LimitStrangers)
		_ = c.Close()
	})
	return sync.OnceFunc(func() {
		late.Stop()
		release()
	})
}
