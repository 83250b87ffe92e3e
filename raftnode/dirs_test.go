package raftnode_test

import (
	"cmp"
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/raftnode"
	"muster/raftnode/storage"
	"muster/transport/mux"
	"muster/transport/tlsconf"
)

// dirs are the data directories of nodes that use files and TCP over loopback, in real time.
type dirs struct {
	base          string
	addresses     map[string]string
	snapshotBytes int64
	logs          map[string]storage.LogKind // by node; empty: Bolt
	configure     func(*raftnode.Config)
}

func newDirs(t *testing.T) *dirs {
	base, err := os.MkdirTemp(need.MemoryDir(), "muster-")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(base)) })
	return &dirs{base: base, addresses: map[string]string{}}
}

func (d *dirs) of(name string) string { return filepath.Join(d.base, name) }

func (d *dirs) wipe(t *testing.T, name string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(d.of(name)))
}

func (d *dirs) cluster(t testing.TB, nodes int) *cluster {
	t.Helper()
	free, err := need.FreeAddresses(nodes)
	require.NoError(t, err)
	for i, name := range []string{"n1", "n2", "n3"}[:nodes] {
		d.addresses[name] = free[i]
	}
	return newCluster(t, clusterConfig{
		Nodes: nodes, Machine: newJournal, Digest: digest,
		Storage: func(name string) (*storage.Store, error) {
			return storage.Open(d.of(name), name, cmp.Or(d.logs[name], storage.Bolt))
		},
		Configure: func(rc *raftnode.Config) {
			require.NoError(t, rc.Listener.Close()) // replace the one in memory
			l, err := net.Listen("tcp", d.addresses[rc.Name])
			require.NoError(t, err)
			m := mux.New(l, tlsconf.Server{}, func(string) {})
			rc.Listener = &muxed{m.Peers(), m}
			rc.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", address)
			}
			rc.Advertise = d.addresses[rc.Name]
			for i, p := range rc.Peers {
				rc.Peers[i].Address = d.addresses[p.Name]
			}
			rc.Timeout = 200 * time.Millisecond
			rc.SnapshotBytes, rc.TrailingLogs = d.snapshotBytes, 8
			if d.configure != nil {
				d.configure(rc)
			}
		},
	})
}

// muxed is a listener that closes its port, too.
type muxed struct {
	net.Listener
	mux *mux.Mux
}

func (m *muxed) Close() error { return m.mux.Close() }
