package sshd

import (
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReceivers(t *testing.T) {
	for _, c := range []struct{ listening, to, want string }{
		{"0.0.0.0:80 127.0.0.1:80 [::]:80", "127.0.0.1:80", "127.0.0.1:80"},
		{"[::]:80 0.0.0.0:80 127.0.0.1:80", "192.0.2.1:80", "0.0.0.0:80"},
		{"[::]:80 0.0.0.0:81", "127.0.0.1:80", "[::]:80"},
		{"[::]:80 [::1]:80 [::1]:80", "[::1]:80", "[::1]:80 [::1]:80"},
		{"0.0.0.0:80", "[::1]:80", ""},
	} {
		var listeners []Socket
		for address := range strings.FieldsSeq(c.listening) {
			listeners = append(listeners, Socket{Local: netip.MustParseAddrPort(address)})
		}
		var got []string
		for _, s := range receivers(listeners, netip.MustParseAddrPort(c.to)) {
			got = append(got, s.Local.String())
		}
		require.Equal(t, c.want, strings.Join(got, " "), c)
	}
}

func TestGuard_RefusesForeignEnds(t *testing.T) {
	s := newServer("/bin/sh", io.Discard, Settings{})
	s.guard.ask = func(Question) (Answer, error) { return Answer{Foreign: true, OwnPorts: []uint16{8889, 9000}}, nil }
	client, _ := clientOf(t, s)
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			continue // the machine has no IPv6
		}
		greet(t, listener)
		_, port, _ := net.SplitHostPort(listener.Addr().String())
		for _, to := range []string{listener.Addr().String(), "localhost:" + port} {
			require.Contains(t, greeting(client.Dial("tcp", to)), "another person's job; yours listens on ports 8889, 9000")
		}
	}
	dir := shortDir(t)
	theirs, err := net.Listen("unix", filepath.Join(dir, "theirs"))
	require.NoError(t, err)
	greet(t, theirs)
	require.Contains(t, greeting(client.Dial("unix", theirs.Addr().String())), "another person's job")
	mine, err := client.ListenUnix(filepath.Join(dir, "mine"))
	require.NoError(t, err)
	greet(t, mine)
	require.Empty(t, greeting(net.Dial("unix", mine.Addr().String())))
}

func TestGuard_ChecksAgainAfterTheDial(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	asked := 0
	g := &guard{}
	g.ask = func(q Question) (Answer, error) {
		require.EqualValues(t, os.Geteuid(), q.User)
		asked++
		g.since = g.since.Add(-2 * approvalTime) // so that the approval lapses
		return Answer{Foreign: asked > 1}, nil
	}
	_, err = g.dialPort("tcp", listener.Addr().String())
	require.ErrorIs(t, err, errForeign)

	// A program may stop listening once it has accepted a connection.
	first, err := listener.Accept()
	require.NoError(t, err)
	require.Empty(t, greeting(first, nil))
	conn, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()
	accepted, err := listener.Accept()
	require.NoError(t, err)
	defer accepted.Close()
	require.NoError(t, listener.Close())
	require.ErrorIs(t, g.checkPort(netip.MustParseAddrPort(listener.Addr().String()), conn), errForeign)
}
