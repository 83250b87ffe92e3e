package peers

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/storage"
)

// streams gives one Raft the connections of a Network. Closing it closes only those that this Raft
// uses, so that another Raft can start on the same Network.
//
// Raft uses server ids in place of addresses, because they stay valid when a server moves.
type streams struct {
	network *Network
	ctx     context.Context
	cancel  context.CancelFunc
}

var _ raft.StreamLayer = (*streams)(nil)

func (n *Network) newStreams() *streams {
	s := &streams{network: n}
	s.ctx, s.cancel = context.WithCancel(n.ctx)
	return s
}

// Addr returns this server's id.
func (s *streams) Addr() net.Addr { return serverAddr(s.network.cfg.Storage.Identity().ServerID) }

// Accept returns a connection that another node has opened.
func (s *streams) Accept() (net.Conn, error) {
	select {
	case c := <-s.network.accepted:
		return s.use(c, &calleeConn{Conn: c})
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Dial returns a spare connection, or opens one.
func (s *streams) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	server := string(address)
	s.network.mu.Lock()
	spares := s.network.spares[storage.NodeName(server)]
	s.network.mu.Unlock()
	if spares != nil {
		if c := spares.take(server); c != nil {
			return s.use(c, &callerConn{conn: c})
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := s.network.dialRaft(ctx, server)
	if err != nil {
		return nil, err
	}
	return s.use(c, &callerConn{conn: c})
}

// use marks a connection as Raft's and returns its wrapper, or closes it if that Raft has stopped.
func (s *streams) use(c *conn, wrapper net.Conn) (net.Conn, error) {
	c.inUse.Store(true)
	if s.ctx.Err() != nil {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	return wrapper, nil
}

// Close closes the connections that Raft uses.
func (s *streams) Close() error {
	s.cancel()
	s.network.closeConns(func(c *conn) bool { return c.inUse.Load() })
	return nil
}

// serverAddr is a server id in the form of an address.
type serverAddr string

func (serverAddr) Network() string  { return "muster" }
func (a serverAddr) String() string { return string(a) }
