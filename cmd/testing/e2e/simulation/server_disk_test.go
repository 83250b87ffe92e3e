package simulation

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// Raft compacts its log and installs a snapshot at the same time.
func TestDiskContent_DeletesARangeTwice(t *testing.T) {
	c := newDiskContent()
	require.NoError(t, c.StoreLogs([]*raft.Log{{Index: 7}, {Index: 8}, {Index: 9}}))
	require.NoError(t, c.DeleteRange(7, 9))
	require.NoError(t, c.DeleteRange(7, 8))
	last, err := c.LastIndex()
	require.NoError(t, err)
	require.Zero(t, last)
}
