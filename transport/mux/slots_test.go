package mux

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode/raftnodetest"
	"muster/transport/tlsconf"
)

// caller is a connection from an address that remembers whether it was closed.
type caller struct {
	net.Conn
	from   net.Addr
	closed bool
}

func (c *caller) RemoteAddr() net.Addr { return c.from }

func (c *caller) Close() error {
	c.closed = true
	return nil
}

func from(ip string) *caller { return &caller{from: &net.TCPAddr{IP: net.ParseIP(ip), Port: 1}} }

// TestSlots_EvictTheOldestOfTheLargestCrowd: a newcomer takes the slot of whoever holds the most,
// and of the oldest among equals.
func TestSlots_EvictTheOldestOfTheLargestCrowd(t *testing.T) {
	for name, tt := range map[string]struct {
		held    []string
		evicted int // index in held
	}{
		"one address":           {[]string{"10.0.0.1", "10.0.0.1", "10.0.0.1"}, 0},
		"a crowd and a quiet":   {[]string{"10.0.0.2", "10.0.0.1", "10.0.0.1"}, 1},
		"one each":              {[]string{"10.0.0.3", "10.0.0.1", "10.0.0.2"}, 0},
		"one machine's network": {[]string{"10.0.0.1", "fd00::1", "fd00::2"}, 1},
		"IPv4 in IPv6":          {[]string{"10.0.0.2", "10.0.0.1", "::ffff:10.0.0.1"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			evictions := 0
			s := NewSlots(len(tt.held), 0, func() { evictions++ })
			var held []*caller
			for _, ip := range tt.held {
				held = append(held, from(ip))
				s.Take(held[len(held)-1])
			}
			s.Take(from("10.0.0.9"))
			for i, c := range held {
				require.Equal(t, i == tt.evicted, c.closed, "%d", i)
			}
			require.Equal(t, 1, evictions)
		})
	}
}

func TestSlots_ReleaseMakesRoomOnce(t *testing.T) {
	s := NewSlots(2, 0, func() {})
	first, second := from("10.0.0.1"), from("10.0.0.1")
	release := s.Take(first)
	s.Take(second)
	release()
	release()
	s.Take(from("10.0.0.1"))
	require.False(t, first.closed || second.closed)
	s.Take(from("10.0.0.1"))
	require.True(t, second.closed, "the second release freed nothing")
	require.False(t, first.closed)
}

// TestSlots_Mercy: a connection keeps its slot for a moment, and the newcomer waits for that.
func TestSlots_Mercy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSlots(1, 10*time.Millisecond, func() {})
		first := from("10.0.0.1")
		s.Take(first)
		time.Sleep(4 * time.Millisecond)
		began := time.Now()
		s.Take(from("10.0.0.1"))
		require.Equal(t, 6*time.Millisecond, time.Since(began))
		require.True(t, first.closed)
	})
}

// TestMux_OpenConnections: a crowd of idle clients loses connections to a newcomer, so that the
// process can always open files. Nodes keep theirs.
func TestMux_OpenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 8
		network := raftnodetest.NewNetwork()
		evictions := 0
		m := newMux(network.Listen("server"), tlsconf.Server{}, most, func(limit string) {
			require.Equal(t, LimitOpen, limit)
			evictions++
		})
		defer m.Close()
		dial := func(from, says string, l net.Listener) net.Conn {
			c, err := network.Dialer(from)(t.Context(), "server")
			require.NoError(t, err)
			_, err = c.Write([]byte(says))
			require.NoError(t, err)
			served, err := l.Accept()
			require.NoError(t, err)
			_, err = served.Write([]byte("welcome"))
			require.NoError(t, err)
			t.Cleanup(func() { served.Close(); c.Close() })
			_, err = io.ReadFull(c, make([]byte, len("welcome")))
			require.NoError(t, err)
			return c
		}
		closed := func(c net.Conn) bool {
			require.NoError(t, c.SetReadDeadline(time.Now().Add(time.Second)))
			_, err := c.Read(make([]byte, 1))
			return err == io.EOF
		}
		node := dial("crowd", "M", m.Peers())
		var crowd []net.Conn
		for range most {
			crowd = append(crowd, dial("crowd", "PR", m.GRPC()))
		}
		require.Zero(t, evictions)
		client := dial("client", "PR", m.GRPC())
		require.Equal(t, 1, evictions)
		require.True(t, closed(crowd[0]), "the oldest of the crowd")
		require.NoError(t, crowd[1].Close())
		for _, c := range []net.Conn{crowd[2], node, client} {
			require.False(t, closed(c))
		}
	})
}

func TestMaxOpen_ReservesFilesForTheNode(t *testing.T) {
	require.Equal(t, 768, maxOpen(1024))
	require.Equal(t, 20_000-maxReserved, maxOpen(20_000))
}
