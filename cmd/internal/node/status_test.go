package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func TestDifferences_OmitSettingsThatAClusterPredates(t *testing.T) {
	t.Parallel()
	flags, state := fsm.DefaultSettings(), fsm.DefaultSettings()
	state.UnrequestedDevices = ""
	require.Empty(t, differences(flags, state))

	state.MinRunNs, state.PreemptWaitNs = 0, 0
	state.UnrequestedDevices = fsm.DevicesAll
	require.Equal(t, []string{"unrequested-devices=slot, not all", "min-run=10m0s, not 0s", "preempt-wait=5m0s, not 0s"},
		differences(flags, state))
}
