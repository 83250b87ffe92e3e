package sshd

import (
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
)

func TestConnect_ReachesNoOtherMachine(t *testing.T) {
	const loopback, own = "127.0.0.1:80 [::1]:80", "192.0.2.1:80"
	for host, want := range map[string]string{
		"localhost": loopback, "GPU01": loopback + " " + own, "0.0.0.0": loopback + " " + own,
		"127.0.1.1": "127.0.1.1:80", "::1": "[::1]:80", "192.0.2.1": own, "::ffff:192.0.2.1": own,
		"192.0.2.2": "", "::ffff:192.0.2.2": "", "2001:db8::1": "", "gpu02": "", "localhost.example": "", "3221225986": "", "": "",
	} {
		var dialed []string
		_, err := machine{
			name: "gpu01", addresses: func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("192.0.2.1")} },
			dial: func(_, address string) (net.Conn, error) {
				dialed = append(dialed, address)
				return nil, syscall.ECONNREFUSED
			},
		}.connect(host, 80)
		require.Equal(t, want, strings.Join(dialed, " "), host)
		require.Equal(t, want == "", strings.Contains(err.Error(), "only the rank's machine"), host)
	}
}

// connectTo starts a server, and returns the client's end. leave waits for the server to end.
func connectTo(t *testing.T, s *server) (conn net.Conn, leave func()) {
	t.Helper()
	serverIn, clientOut, err := os.Pipe()
	require.NoError(t, err)
	clientIn, serverOut, err := os.Pipe()
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- s.serve(Conn(serverIn, serverOut)) }()
	leave = sync.OnceFunc(func() {
		defer serverOut.Close()
		require.NoError(t, clientOut.Close())
		require.NoError(t, <-ended)
	})
	t.Cleanup(leave)
	return Conn(clientIn, clientOut), leave
}

// clientOf is connectTo with the handshake.
func clientOf(t *testing.T, s *server) (client *ssh.Client, leave func()) {
	t.Helper()
	pipes, leave := connectTo(t, s)
	conn, channels, requests, err := ssh.NewClientConn(pipes, "", &ssh.ClientConfig{HostKeyCallback: ssh.InsecureIgnoreHostKey()})
	require.NoError(t, err)
	return ssh.NewClient(conn, channels, requests), leave
}

func TestServe_BadRequests(t *testing.T) {
	client, _ := clientOf(t, newServer("/no/shell", io.Discard, Settings{}))
	for _, kind := range []string{"x11", "direct-tcpip", "direct-streamlocal@openssh.com"} {
		_, _, err := client.OpenChannel(kind, []byte{255})
		require.ErrorContains(t, err, "unknown or malformed")
	}
	for _, kind := range []string{"tcpip-forward", "cancel-tcpip-forward", "streamlocal-forward@openssh.com"} {
		for _, payload := range [][]byte{nil, {255}, ssh.Marshal(endpoint{Port: 1 << 16}), ssh.Marshal(socketRequest{"@abstract"})} {
			accepted, _, err := client.SendRequest(kind, true, payload)
			require.NoError(t, err)
			require.False(t, accepted, kind)
		}
	}
	session, err := client.NewSession()
	require.NoError(t, err)
	for _, kind := range []string{"pty-req", "env", "exec", "subsystem", "window-change", "x11-req"} {
		for _, payload := range [][]byte{nil, {255, 255, 255, 255}, make([]byte, 16)} {
			accepted, err := session.SendRequest(kind, true, payload)
			require.NoError(t, err)
			require.False(t, accepted, kind)
		}
	}
	out, err := session.CombinedOutput("true")
	require.ErrorContains(t, err, "status 126")
	require.Contains(t, string(out), "cannot start the shell")
	for range 2 * maxChannels {
		_, err = client.NewSession()
	}
	require.ErrorContains(t, err, "close some")
}
