package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/raftnode/storage"
)

// A node that confirmed rules before storing them could return from a crash as an open one.
func TestSecurity_IsConfirmedOnceStored(t *testing.T) {
	store, err := storage.Open(t.TempDir(), "n1", storage.Bolt)
	require.NoError(t, err)
	defer store.Close()
	n := &Node{cfg: Config{Storage: store}}
	n.guard.rules.Store(&storage.Security{Secured: true, Number: 7})
	require.Zero(t, n.security().GetNumber())
	n.storeSecurity()
	require.EqualValues(t, 7, n.security().GetNumber())
}
