package client

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestServers_AreRemembered(t *testing.T) {
	file := filepath.Join(t.TempDir(), "servers")
	open := func(address string) *Client {
		c, err := New(Config{Servers: []string{address}, ServersFile: file, Insecure: true})
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	first := open("a:1")
	for _, list := range [][]string{{"a:1", "b:1"}, {"b:1", "c:1"}, nil} {
		first.servers.setPresent(list)
	}
	for _, c := range []*Client{first, open("a:1")} {
		require.Equal(t, []string{"b:1", "c:1"}, c.Servers())
		require.Equal(t, c.Servers(), c.servers.all(), "another cluster may be at a former address")
		c.servers.byAddress["b:1"].failure, c.servers.byAddress["c:1"].failure = net.ErrClosed, net.ErrClosed
		require.Contains(t, c.servers.all(), "a:1")
	}
	require.Equal(t, []string{"other:1"}, open("other:1").Servers())
}
