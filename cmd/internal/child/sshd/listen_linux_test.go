package sshd

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"
)

// greet writes a word to each connection of a listener.
func greet(t *testing.T, listener net.Listener) {
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = io.WriteString(conn, "hello")
			_ = conn.Close()
		}
	}()
}

// greeting returns all that a connection receives, or the error of its dial.
func greeting(conn net.Conn, err error) string {
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	text, _ := io.ReadAll(conn)
	return string(text)
}

// shortDir leaves room for a socket in its address.
func shortDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/tmp", "sshd")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func TestListen_OnlyOnLoopback(t *testing.T) {
	for _, host := range []string{"", "*", "0.0.0.0", "::", "192.0.2.1", "gpu01", "localhost", "127.0.0.2"} {
		all, err := listenOnLoopback(host, 0)
		require.NoError(t, err, host)
		for _, listener := range all {
			require.True(t, listener.Addr().(*net.TCPAddr).IP.IsLoopback(), host)
		}
		closeListeners(all)
	}
}

func TestListen_PortsAndSockets(t *testing.T) {
	s := newServer("/bin/sh", io.Discard, Settings{})
	client, leave := clientOf(t, s)
	port, err := client.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	greet(t, port)
	require.Equal(t, "hello", greeting(net.Dial("tcp", port.Addr().String())))
	require.NoError(t, port.Close(), "the server knows the forward by the port that it has chosen")

	canceled, path := filepath.Join(shortDir(t), "s"), filepath.Join(shortDir(t), "s")
	socket, err := client.ListenUnix(canceled)
	require.NoError(t, err)
	require.NoError(t, socket.Close())
	require.NoFileExists(t, canceled)
	socket, err = client.ListenUnix(path)
	require.NoError(t, err)
	greet(t, socket)
	require.Equal(t, "hello", greeting(net.Dial("unix", path)))
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Zero(t, info.Mode()&0o077)

	for range maxListeners - 1 {
		_, err = client.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
	}
	_, err = client.Listen("tcp", "127.0.0.1:0")
	require.ErrorContains(t, err, "denied")
	leave()
	require.NoFileExists(t, path)
}

func TestListen_Agent(t *testing.T) {
	// run returns the output of a session that has requested the agent.
	run := func(client *ssh.Client) string {
		require.NoError(t, agent.ForwardToAgent(client, agent.NewKeyring()))
		session, err := client.NewSession()
		require.NoError(t, err)
		_ = agent.RequestAgentForwarding(session)
		out, err := session.CombinedOutput("printf %s $SSH_AUTH_SOCK")
		require.NoError(t, err)
		return string(out)
	}
	t.Setenv("SSH_AUTH_SOCK", "")
	t.Setenv("TMPDIR", "/"+strings.Repeat("long", 30))
	client, _ := clientOf(t, newServer("/bin/sh", io.Discard, Settings{NoAgent: "it is shared"}))
	require.Equal(t, "muster: your ssh-agent is not forwarded: it is shared\r\n", run(client))

	client, leave := clientOf(t, newServer("/bin/sh", io.Discard, Settings{}))
	path := run(client)
	conn, err := net.Dial("unix", path)
	require.NoError(t, err)
	defer conn.Close()
	_, err = agent.NewClient(conn).List()
	require.NoError(t, err)
	leave()
	require.NoDirExists(t, filepath.Dir(path))
}
