package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// A log that ends during a restore still yields a state that can be saved.
func TestEndRestore_StateCanBeSaved(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	m.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{
		Meta: &musterv1.RequestMeta{Id: make([]byte, 16), Issued: m.State.Number()}, RestoreId: []byte("r"), Header: &musterv1.SnapshotHeader{Format: 1, ClusterId: m.State.ClusterID()},
	}}})
	_, err := m.State.Freeze()
	require.ErrorIs(t, err, fsm.ErrRestoreStaged)
	require.NoError(t, endRestore(m.State, 100))
	_, err = m.State.Freeze()
	require.NoError(t, err)
}
