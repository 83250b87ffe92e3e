package launch

import (
	"context"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
)

// slowConn delays each write.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// TestHeads_SlowHeadIsNotForeign: a client leaves a slow server for the leader, whose name must not
// count as that of another job.
func TestHeads_SlowHeadIsNotForeign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := newJobCluster("w", 3, []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"})
		require.NoError(t, err)
		network, heads := raftnodetest.NewNetwork(), &node.Local{}
		defer heads.Close()
		for _, head := range c.heads {
			cfg := node.Config{Dial: network.Dialer(head.Address)}
			n, err := node.StartPeer(head, c.heads, network.Listen(head.Address), "", cfg)
			require.NoError(t, err)
			heads.Nodes = append(heads.Nodes, n)
		}
		for round := range 30 {
			slow := c.heads[round%3].Address
			c.ready, c.access = false, client.Config{Insecure: true, Dial: func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := network.Dialer("node")(ctx, address)
				if err == nil && address == slow {
					conn = slowConn{conn, 60 * time.Millisecond}
				}
				return conn, err
			}}
			require.NoError(t, c.await(t.Context(), time.Minute, io.Discard, nil))
		}
		time.Sleep(time.Second) // the last slow writes end
	})
}

// TestHeads_LateHeadGetsItsTime: foreignAfter counts from when a port is first open and silent.
func TestHeads_LateHeadGetsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := newJobCluster("w", 2, []string{"10.0.0.1"})
		require.NoError(t, err)
		opens := time.Now().Add(3 * foreignAfter)
		c.access = client.Config{Insecure: true, Dial: func(context.Context, string) (net.Conn, error) {
			if time.Now().Before(opens) {
				return nil, syscall.ECONNREFUSED
			}
			conn, other := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, other) }()
			return conn, nil
		}}
		require.ErrorContains(t, c.await(t.Context(), time.Hour, io.Discard, nil), "does not belong to this job")
		require.WithinDuration(t, opens.Add(foreignAfter), time.Now(), 3*time.Second)
	})
}

// TestHeads_PortOfAnOutgoingConnection: a head names that cause, and serves once the port is free.
func TestHeads_PortOfAnOutgoingConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := newJobCluster("w", 1, []string{"10.0.0.1:40000"})
		require.NoError(t, err)
		network, head := raftnodetest.NewNetwork(), c.heads[0]
		c.portInUse[0] = true
		c.access = client.Config{Insecure: true, Dial: func(ctx context.Context, address string) (net.Conn, error) {
			if c.own == nil {
				return nil, syscall.ECONNREFUSED
			}
			return network.Dialer("node")(ctx, address)
		}}
		free := time.Now().Add(time.Minute)
		serve := func() (err error) {
			if c.portInUse[0] = time.Now().Before(free); !c.portInUse[0] {
				c.own, err = node.StartPeer(head, c.heads, network.Listen(head.Address), "", node.Config{Dial: network.Dialer(head.Address)})
			}
			return err
		}
		const cause = "the port of head 10.0.0.1:40000 is in use on this node, probably by an outgoing connection"
		require.ErrorContains(t, c.await(t.Context(), time.Second, io.Discard, serve), "(--start-timeout): "+cause)

		var log strings.Builder
		require.NoError(t, c.await(t.Context(), time.Hour, &log, serve))
		(&node.Local{Nodes: []*node.Node{c.own}}).Close()
		require.Equal(t, 1, strings.Count(log.String(), cause), log.String())
		require.NotContains(t, log.String(), "each must run")
	})
}
