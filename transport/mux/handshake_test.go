package mux

import (
	"container/list"
	"context"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode/raftnodetest"
	"muster/transport/tlsconf"
)

var testTLS = tlsconf.Server{Keys: tlsconf.NewKeyring(tlsconf.NewSecret()), Node: "n1"}

// secured runs f with a Mux that has a secret, in virtual time.
func secured(t *testing.T, f func(m *Mux, dial func(from string) net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		network := raftnodetest.NewNetwork()
		m := New(network.Listen("server"), testTLS, func(string) {})
		defer m.Close()
		f(m, func(from string) net.Conn {
			c, err := network.Dialer(from)(t.Context(), "server")
			require.NoError(t, err)
			t.Cleanup(func() { c.Close() })
			return c
		})
	})
}

var stranger = tlsconf.Client{Protocol: tlsconf.ProtocolGRPC, Pin: testTLS.Keys.Current().Fingerprint()}

// clientHello returns the first message of a handshake.
func clientHello() []byte {
	near, far := net.Pipe()
	defer far.Close()
	go stranger.Handshake(context.Background(), near, "")
	b := make([]byte, 4096)
	n, _ := far.Read(b)
	return b[:n]
}

func TestMux_MuteCrowdDelaysNobody(t *testing.T) {
	hello := clientHello()
	secured(t, func(m *Mux, dial func(string) net.Conn) {
		for i := range 1120 {
			sent := hello[:i%3] // nothing, or the beginning
			if i < 20 {
				sent = hello
			}
			_, _ = dial("crowd").Write(sent)
		}
		began := time.Now()
		_, err := stranger.Handshake(context.Background(), dial("crowd"), "")
		require.NoError(t, err)
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

func TestMux_NodesDoNotWaitForTurns(t *testing.T) {
	secured(t, func(m *Mux, dial func(string) net.Conn) {
		for m.turns.take(nil, time.Now()) {
		}
		_, err := tlsconf.Client{Protocol: tlsconf.ProtocolPeer, Keys: testTLS.Keys, Name: tlsconf.NodeName("n2")}.Handshake(context.Background(), dial("n2"), "")
		require.NoError(t, err)
		_, err = tlsconf.Client{Protocol: tlsconf.ProtocolPeer, Pin: stranger.Pin}.Handshake(context.Background(), dial("impostor"), "")
		require.Error(t, err)
	})
}

func TestMux_ClosesStrangers(t *testing.T) {
	for identified, want := range map[bool]time.Duration{false: identifyTimeout, true: time.Minute} {
		secured(t, func(m *Mux, dial func(string) net.Conn) {
			c, err := stranger.Handshake(context.Background(), dial("client"), "")
			require.NoError(t, err)
			accepted, err := m.GRPC().Accept()
			require.NoError(t, err)
			defer accepted.Close()
			if identified {
				RemoteOf(accepted).Identified()
			}
			began := time.Now()
			_ = c.SetDeadline(began.Add(time.Minute))
			_, _ = c.Read(make([]byte, 1))
			require.Equal(t, want, time.Since(began))
		})
	}
}

func TestMux_DropSparesProbes(t *testing.T) {
	for first, want := range map[byte]int{httpByte: 0, grpcByte: 1, peerByte: 1} {
		secured(t, func(m *Mux, dial func(string) net.Conn) {
			_, err := dial("client").Write([]byte{first, 'R'})
			require.NoError(t, err)
			accepted, err := map[byte]net.Listener{httpByte: m.HTTP(), grpcByte: m.GRPC(), peerByte: m.Peers()}[first].Accept()
			require.NoError(t, err)
			defer accepted.Close()
			require.True(t, RemoteOf(accepted).Plain())
			require.Equal(t, want, m.Drop(1, tlsconf.Peer.Plain))
		})
	}
}

func TestTurns_AlternateBetweenAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, served := &turns{waiting: map[any]*list.List{}}, ""
		for _, waiter := range []string{"a1", "a2", "a3", "b1"} {
			go func() {
				all.take(waiter[0], time.Now().Add(time.Hour))
				served += waiter
				all.release()
			}()
			synctest.Wait()
		}
		all.release()
		synctest.Wait()
		require.Equal(t, "a3b1a2a1", served)
	})
}

// FuzzHandshake: no bytes complete a handshake, hold a connection for long, or keep a turn.
func FuzzHandshake(f *testing.F) {
	hello := clientHello()
	f.Add(hello[1:])
	f.Add(slices.Concat(hello[1:], hello))
	f.Add([]byte{3, 1, 255, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		secured(t, func(m *Mux, dial func(string) net.Conn) {
			free, c := m.turns.free, dial("stranger")
			_ = c.SetDeadline(time.Now().Add(2*speakTimeout + time.Second))
			_, _ = c.Write(append([]byte{tlsByte}, b...))
			_, err := io.Copy(io.Discard, c)
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
			synctest.Wait()
			require.Zero(t, m.Drop(1, func(tlsconf.Peer) bool { return true }))
			require.Equal(t, free, m.turns.free)
		})
	})
}
