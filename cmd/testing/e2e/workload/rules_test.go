package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func TestRulesHistory_KnowsTheTimeOfTheUpgrade(t *testing.T) {
	var r rulesHistory
	require.True(t, r.mayBePrevious(second(100)), "nothing is known")
	r.learn(fsm.MachineVersion-1, second(1))
	require.True(t, r.mayBePrevious(second(100)))
	r.learn(fsm.MachineVersion, second(20))
	r.learn(fsm.MachineVersion-1, second(30)) // the answer of a server that lags
	r.learn(fsm.MachineVersion, second(40))
	require.True(t, r.mayBePrevious(second(19)))
	require.False(t, r.mayBePrevious(second(20)))
}
