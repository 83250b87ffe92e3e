package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/connectivity"
)

// clientBytes returns the bytes of a client that writes some frames.
func clientBytes(t *testing.T, write func(f *http2.Framer)) []byte {
	t.Helper()
	b := bytes.NewBufferString(http2.ClientPreface)
	f := http2.NewFramer(b, nil)
	require.NoError(t, f.WriteSettings())
	write(f)
	return b.Bytes()
}

// testConn returns a connection whose budgets have a limit, and the limits that were exceeded.
func testConn(limit int) (c *conn, limited *[]string) {
	limited = &[]string{}
	note := func(limit string) func() { return func() { *limited = append(*limited, limit) } }
	s := &Server{unfinished: newBudget(limit, note(LimitUnfinished)), unread: newBudget(limit, note(LimitUnread))}
	inner, other := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, other) }()
	return newConn(inner, s), limited
}

// message returns the first bytes of a gRPC message of a size.
func message(size, some int) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)), make([]byte, some)...)
}

// TestConn_UnfinishedRequests: only messages that have not arrived completely are counted, however
// the bytes are split.
func TestConn_UnfinishedRequests(t *testing.T) {
	headers := func(f *http2.Framer, stream uint32, last bool) {
		_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte("any"), EndHeaders: true, EndStream: last})
	}
	const small, large = 128, 16<<10 + 128 // what a frame takes beside its bytes; a large frame
	for name, tt := range map[string]struct {
		write func(f *http2.Framer)
		want  int
		calls int
	}{
		"no request yet": {func(f *http2.Framer) { headers(f, 1, false) }, callCost, 1},
		"half a request": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, message(100, 50))
		}, callCost + 55 + small, 1},
		"many frames": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, message(40_000, 10_000))
			_ = f.WriteData(1, false, make([]byte, 10_000))
		}, callCost + 2*large, 1},
		"the end comes later": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, message(40_000, 10_000))
			_ = f.WriteData(1, false, make([]byte, 30_000))
		}, 0, 1},
		"a call": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, true, message(10, 10))
		}, 0, 0},
		"an empty message": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, message(0, 0))
		}, 0, 1},
		"one and a half in a frame": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, append(message(10, 10), message(10, 5)...))
		}, callCost + 25 + small, 1},
		"half a length": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, append(message(10, 10), 0, 0))
		}, callCost + 17 + small, 1},
		"padding is no message": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteDataPadded(1, false, message(60, 20), make([]byte, 40))
		}, callCost + 66 + small, 1},
		"the client gives up": {func(f *http2.Framer) {
			headers(f, 1, false)
			_ = f.WriteData(1, false, message(100, 50))
			_ = f.WriteRSTStream(1, http2.ErrCodeCancel)
			_ = f.WriteData(1, false, make([]byte, 10)) // of a stream that is over
		}, 0, 0},
		"two calls": {func(f *http2.Framer) {
			headers(f, 1, false)
			headers(f, 3, false)
			_ = f.WriteData(3, false, message(100, 50))
			_ = f.WriteData(1, false, message(10, 10))
		}, callCost + 55 + small, 2},
	} {
		t.Run(name, func(t *testing.T) {
			sent, now := clientBytes(t, tt.write), time.Now()
			for _, piece := range []int{len(sent), 1, 7, 4096} {
				c, _ := testConn(1 << 20)
				for rest := sent; len(rest) > 0; {
					n := min(piece, len(rest))
					require.False(t, c.received(rest[:n], now))
					rest = rest[n:]
				}
				require.Equal(t, tt.want, c.s.unfinished.total, "in pieces of %d bytes", piece)
				require.Len(t, c.uploads, tt.calls)
			}
		})
	}
}

// TestConn_ServerEndsTheCall: an unfinished request no longer counts after the server has answered
// or reset its call.
func TestConn_ServerEndsTheCall(t *testing.T) {
	for name, end := range map[string]func(f *http2.Framer) error{
		"answered": func(f *http2.Framer) error {
			return f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("any"), EndHeaders: true, EndStream: true})
		},
		"reset": func(f *http2.Framer) error { return f.WriteRSTStream(1, http2.ErrCodeRefusedStream) },
	} {
		t.Run(name, func(t *testing.T) {
			c, _ := testConn(1 << 20)
			c.received(clientBytes(t, func(f *http2.Framer) {
				_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("any"), EndHeaders: true})
			}), time.Now())
			out := http2.NewFramer(c, nil)
			require.NoError(t, out.WriteSettings())
			require.NoError(t, out.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("any"), EndHeaders: true}))
			require.Equal(t, callCost, c.s.unfinished.total)
			require.NoError(t, end(out))
			require.Zero(t, c.s.unfinished.total)
			require.Empty(t, c.uploads)
		})
	}
}

// TestConn_LateRequest: a request must arrive in time; a stream may pause between two messages for
// any time.
func TestConn_LateRequest(t *testing.T) {
	for name, tt := range map[string]struct {
		some int
		late bool
	}{"half": {5, true}, "whole": {10, false}} {
		t.Run(name, func(t *testing.T) {
			c, _ := testConn(1 << 20)
			began := time.Now()
			require.False(t, c.received(clientBytes(t, func(f *http2.Framer) {
				_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("any"), EndHeaders: true})
				_ = f.WriteData(1, false, message(10, tt.some))
			}), began))
			require.False(t, c.received(nil, began.Add(arrivalTimeout)))
			require.Equal(t, tt.late, c.received(nil, began.Add(arrivalTimeout+2*lateInterval)))
		})
	}
}

// TestBudget_ClosesTheLargest: above the limit the connection that uses the most is closed and no
// longer counts.
func TestBudget_ClosesTheLargest(t *testing.T) {
	first, limited := testConn(100)
	second := &conn{Conn: first.Conn, s: first.s}
	l := first.s.unread
	l.add(first, 60)
	l.add(second, 40)
	require.Empty(t, *limited)
	l.add(second, 10)
	require.Equal(t, []string{LimitUnread}, *limited)
	require.True(t, first.closed.Load())
	require.False(t, second.closed.Load())
	require.Equal(t, 50, l.total)
	l.add(first, -60) // gRPC frees the answers of a closed connection
	l.add(second, -50)
	require.Zero(t, l.total)
	require.Empty(t, l.used)
}

// TestPeers_LatestAddress: a node that moves leaves no connection behind.
func TestPeers_LatestAddress(t *testing.T) {
	p := newPeers(func(context.Context, string) (net.Conn, error) { return nil, errors.New("not called") })
	defer p.close()
	first, err := p.get("n1", "a:1")
	require.NoError(t, err)
	again, err := p.get("n1", "a:1")
	require.NoError(t, err)
	require.Same(t, first, again)
	moved, err := p.get("n1", "b:1")
	require.NoError(t, err)
	require.Equal(t, connectivity.Shutdown, first.GetState())
	require.Equal(t, connectivity.Idle, moved.GetState())
}
