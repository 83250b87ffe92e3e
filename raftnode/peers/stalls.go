package peers

import (
	"fmt"
	"net"
	"slices"
	"time"

	"muster/raftnode/storage"
)

// A server that hangs closes no connection, and its kernel still answers TCP keepalives. So each
// wait for another server needs a deadline. Raft sets none on the connections that it accepts,
// although it reads a snapshot on its main loop and cannot vote meanwhile. The sender of a snapshot
// has a single deadline, which is over three hours for each GiB. This file adds the rows with a *.
//
//	the wait for                        ends after
//	a greeting, or digests              greetingTimeout
//	a call of Raft, with its response   rpcTimeout; for a snapshot, that for each 256 KiB
//	the rest of a request or snapshot * rpcTimeout without data
//	a caller to take a response       * rpcTimeout
//	a follower to take a snapshot     * followerTimeout without progress
//	a follower to restore a snapshot  * a probe that fails; one is sent after each followerTimeout
//	the next request                    never: the connection is idle, and Raft does not wait for it
//
// Only the time inside a read or write counts. For example, a follower may take 10 s to store a
// part of a snapshot, and the leader then still has 3 s to deliver the next part.

const (
	// followerTimeout is generous, since the wait delays only that follower, whose disk may be slow.
	followerTimeout = 30 * time.Second
	// progressBytes is how much of a snapshot a follower must take within followerTimeout.
	progressBytes = 256 << 10
)

// calleeConn is a connection on which Raft serves requests. Raft never reads and writes it at once.
type calleeConn struct {
	net.Conn
	// isInRequest is true from the first byte after a response until the next response. It misses a
	// pipelined request whose beginning was read early. Such a request costs no more than an idle
	// connection, and snapshots are never pipelined.
	isInRequest bool
}

func (c *calleeConn) Read(b []byte) (int, error) {
	if !c.isInRequest {
		n, err := c.Conn.Read(b)
		c.isInRequest = n > 0
		return n, err
	}
	_ = c.SetReadDeadline(time.Now().Add(rpcTimeout))
	n, err := c.Conn.Read(b)
	_ = c.SetReadDeadline(time.Time{})
	if isTimeout(err) {
		_ = c.Close() // Raft would read on, and take the late rest of a snapshot for requests.
		return n, fmt.Errorf("a request from %v has stalled for %v: %w; check that server and the network", c.RemoteAddr(), rpcTimeout, err)
	}
	return n, err
}

func (c *calleeConn) Write(b []byte) (int, error) {
	c.isInRequest = false
	_ = c.SetWriteDeadline(time.Now().Add(rpcTimeout))
	return c.Conn.Write(b)
}

// callerConn is a connection on which Raft sends requests.
type callerConn struct {
	*conn
	deadline time.Time // Raft's, for the whole call
	// isLongCall is true if the deadline is beyond followerTimeout. Only a large snapshot has such a
	// deadline, and Raft closes the connection after it.
	isLongCall bool
}

// SetDeadline begins a call.
func (c *callerConn) SetDeadline(t time.Time) error {
	c.deadline = t
	c.isLongCall = time.Until(t) > followerTimeout
	return c.conn.SetDeadline(t)
}

func (c *callerConn) Write(b []byte) (written int, _ error) {
	if !c.isLongCall {
		return c.conn.Write(b)
	}
	for part := range slices.Chunk(b, progressBytes) {
		_ = c.SetWriteDeadline(c.nextDeadline())
		n, err := c.conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *callerConn) Read(b []byte) (int, error) {
	if !c.isLongCall {
		return c.conn.Read(b)
	}
	for {
		_ = c.SetReadDeadline(c.nextDeadline())
		n, err := c.conn.Read(b)
		isSilent := n == 0 && isTimeout(err)
		hasTimeLeft := time.Now().Before(c.deadline)
		if !isSilent || !hasTimeLeft || !c.answersProbe() {
			return n, err
		}
	}
}

func (c *callerConn) nextDeadline() time.Time {
	return time.Now().Add(min(followerTimeout, time.Until(c.deadline)))
}

// answersProbe reports whether the process at the other end answers on a new connection.
func (c *callerConn) answersProbe() bool {
	w, err := c.network.Probe(c.network.ctx, storage.NodeName(c.server))
	return err == nil && w.GetProcessId() == c.process
}
