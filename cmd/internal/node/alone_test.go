package node

import (
	"path/filepath"
	"runtime"
	"sync/atomic"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/raftnode/storage"
)

// The old state is garbage before the new node leads, and so before that node builds its copy.
func TestRestoreAlone_FreesTheOldState(t *testing.T) {
	dir := t.TempDir()
	store, err := storage.Open(dir, "n1", storage.Bolt)
	require.NoError(t, err)
	var old weak.Pointer[fsm.State]
	newState := func() *fsm.State {
		m := fsmtest.NewMachine()
		m.Start(nil)
		old = weak.Make(m.State)
		return m.State
	}
	var hasLed, wasKept atomic.Bool
	cfg := Config{Name: "n1", Dial: DialTCP, Storage: store, MinFree: -1, Build: func() error {
		runtime.GC()
		hasLed.Store(true)
		if old.Value() != nil {
			wasKept.Store(true)
		}
		return nil
	}}
	require.NoError(t, RestoreAlone(t.Context(), cfg, newState()))
	require.True(t, hasLed.Load())
	require.False(t, wasKept.Load(), "the old state was still in memory")
	left, err := filepath.Glob(filepath.Join(dir, "state-*"))
	require.NoError(t, err)
	require.Empty(t, left)
}
