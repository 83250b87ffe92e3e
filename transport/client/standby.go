package client

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	musterv1 "muster/proto/muster/v1"
)

// maxRedialWindow limits the time that a leader can announce for redials.
const maxRedialWindow = time.Minute

// standBy keeps a connection to each server until the client is closed, so that a new leader costs
// no handshake.
func (c *Client) standBy(addresses []string) {
	c.servers.setPresent(addresses)
	for _, address := range addresses {
		if c.servers.beginStandby(address) && c.addMember() {
			go func() {
				defer c.members.Done()
				c.keepConnected(address)
			}()
		}
	}
}

func (c *Client) keepConnected(address string) {
	for sleep(c.ctx, jitter(firstRedial)+c.servers.redialPause()) == nil && c.servers.continueStandby(address) {
		conn := c.servers.awaitConnection(c.ctx, address)
		if conn == nil {
			continue
		}
		// A server closes a connection that shows no credential.
		ctx, cancel := context.WithTimeout(c.ctx, firstAttempt)
		_, err := newCluster(conn).FindLeader(ctx, &musterv1.FindLeaderRequest{})
		if cancel(); Denied(err) {
			return
		}
		conn.WaitForStateChange(c.ctx, connectivity.Ready)
	}
}

// awaitConnection waits while gRPC dials a server again and again. If the caller paused instead,
// the server might close the new connection before it has shown a credential. The result is nil if
// the connection was dropped or replaced.
func (s *servers) awaitConnection(ctx context.Context, address string) (conn *grpc.ClientConn) {
	s.mu.Lock()
	if server := s.byAddress[address]; server != nil {
		conn = server.conn
	}
	s.mu.Unlock()
	if conn == nil {
		return nil
	}
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.Shutdown || !conn.WaitForStateChange(ctx, state) || conn.GetState() == connectivity.Idle {
			return nil
		}
	}
	return conn
}

// beginStandby returns true once for each known server.
func (s *servers) beginStandby(address string) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if server := s.byAddress[address]; server != nil {
		first, server.standby = !server.standby, true
	}
	return first
}

// continueStandby reports whether a server is still a member.
func (s *servers) continueStandby(address string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	server := s.byAddress[address]
	if server != nil {
		server.standby = slices.Contains(s.present, address)
	}
	return server != nil && server.standby
}

// redialPause returns a random part of the time over which all clients spread their handshakes.
func (s *servers) redialPause() time.Duration {
	return rand.N(1 + min(time.Duration(s.redialMs.Load())*time.Millisecond, maxRedialWindow))
}
