package peers

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"muster/raftnode/storage"
)

// A server that hangs closes no connection, and its kernel still answers TCP keepalives. So each
// wait for another server needs a deadline. Raft sets none on the connections that it accepts,
// although it reads a snapshot on its main loop and cannot vote meanwhile. A caller gets a single
// deadline: rpcTimeout for up to 16 MiB of entries, which a slow link never meets, and over three
// hours for each GiB of a snapshot. This file adds or replaces the rows with a *.
//
//	the wait for                        ends after
//	a greeting, or digests              greetingTimeout
//	the rest of a request or snapshot * rpcTimeout without data
//	a caller to take a response       * rpcTimeout
//	a callee to take progressBytes    * the call's patience, or followerTimeout if that is less
//	a response                        * the call's patience, or a probe that fails; one is sent
//	                                    after each followerTimeout
//	the next request                    never: the connection is idle, and Raft does not wait for it
//
// Only the time inside a read or write counts, so a call goes on while its bytes flow. A caller
// cannot see them flow once the kernel has taken them. So its patience is Raft's timeout, plus the
// time in which the slowest link delivers what it has written.
//
// For example, a vote or a heartbeat has 3 s. A message of 1 MiB has 35 s after its last write, or
// 32 s if the follower hangs. The follower has no such patience, so a leader that hangs in a
// message delays no election by more than 3 s.

const (
	// followerTimeout is generous, since the wait delays only that follower, whose disk may be slow.
	followerTimeout = 30 * time.Second
	// progressBytes is how much of a request a follower must take within followerTimeout.
	progressBytes = 256 << 10
	// slowestLink is the rate in bytes a second from which a follower is sure to catch up.
	slowestLink = 32 << 10
	// maxBuffered is how many bytes the kernels and proxies between two servers may hold.
	maxBuffered = 8 << 20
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

// callerConn is a connection on which Raft sends requests. It sets its own deadlines, and takes
// those of Raft as the signs of a new request. A pipeline reads and writes at once.
type callerConn struct {
	*conn

	mu      sync.Mutex
	timeout time.Duration // Raft's
	// The sizes of the latest request and of the one before it. A pipeline has two in flight.
	latestBytes, earlierBytes int
}

// SetDeadline begins a call.
func (c *callerConn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout, c.latestBytes, c.earlierBytes = time.Until(t), 0, 0
	return nil
}

// SetWriteDeadline begins a request in a pipeline.
func (c *callerConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout, c.latestBytes, c.earlierBytes = time.Until(t), 0, c.latestBytes
	return nil
}

// patience adds some bytes to the latest request, and returns how long the callee may be silent.
func (c *callerConn) patience(moreBytes int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latestBytes += moreBytes
	buffered := min(c.latestBytes+c.earlierBytes, maxBuffered)
	return c.timeout + time.Duration(buffered/slowestLink)*time.Second
}

func (c *callerConn) Write(b []byte) (written int, _ error) {
	for part := range slices.Chunk(b, progressBytes) {
		_ = c.conn.SetWriteDeadline(time.Now().Add(min(followerTimeout, c.patience(len(part)))))
		n, err := c.conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *callerConn) Read(b []byte) (int, error) {
	deadline := time.Now().Add(c.patience(0))
	for {
		_ = c.conn.SetReadDeadline(time.Now().Add(min(followerTimeout, time.Until(deadline))))
		n, err := c.conn.Read(b)
		isSilent := n == 0 && isTimeout(err)
		hasTimeLeft := time.Now().Before(deadline)
		if !isSilent || !hasTimeLeft || !c.answersProbe() {
			return n, err
		}
	}
}

// answersProbe reports whether the process at the other end answers on a new connection.
func (c *callerConn) answersProbe() bool {
	w, err := c.network.Probe(c.network.ctx, storage.NodeName(c.server))
	return err == nil && w.GetProcessId() == c.process
}
