package batchnode

import (
	"crypto/rand"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func listenLocally(t *testing.T) net.Listener {
	t.Helper()
	listener, err := net.Listen("unix", "@muster-test-"+rand.Text())
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

func TestCallAgent_SendsNothingToAnotherProcess(t *testing.T) {
	listener := listenLocally(t)
	n := &node{cfg: Config{AgentFile: filepath.Join(t.TempDir(), "agent")}}
	for _, agent := range []AgentAddress{
		{Socket: listener.Addr().String(), PID: os.Getpid() + 1, User: uint32(os.Geteuid())},
		{Socket: listener.Addr().String(), PID: os.Getpid(), User: uint32(os.Geteuid()) + 1},
	} {
		text, _ := json.Marshal(agent)
		require.NoError(t, os.WriteFile(n.cfg.AgentFile, text, 0o600))
		_, err := n.callAgentOnce(t.Context(), AgentRequest{Credentials: []byte("login")})
		require.ErrorContains(t, err, "another process")
		conn, err := listener.Accept()
		require.NoError(t, err)
		received, _ := io.ReadAll(conn)
		require.NoError(t, conn.Close())
		require.Empty(t, received)
	}
}

func TestServe_GivesTheScriptNoCredentials(t *testing.T) {
	listener := listenLocally(t)
	n := &node{cfg: Config{Nodes: 1, Image: &musterv1.Image{Name: "/image"}}}
	go acceptAll(listener, func(conn net.Conn) { n.serve(&stream{Conn: conn}) })
	s, err := dial(listener.Addr().String(), message{Pin: &pinRequest{Name: "/image"}})
	require.NoError(t, err)
	defer s.Close()
	_, err = s.receive()
	require.ErrorContains(t, err, "only the nodes")
}
