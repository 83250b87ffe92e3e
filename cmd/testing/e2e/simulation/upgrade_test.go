package simulation

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func upgradesIn(p plan) int {
	return len(slices.DeleteFunc(slices.Clone(p.Faults), func(f fault) bool { return f.Kind != upgrade.name }))
}

func TestPlansOf_OddSeedsUpgrade(t *testing.T) {
	for seed := range 8 {
		p, upgrades := plansOf(uint64(seed), string(usualPlan))[0], seed%2
		require.Equal(t, upgrades, upgradesIn(p), "%v", p)
		require.EqualValues(t, fsm.MachineVersion-upgrades, newSetup(p).rules, "%v", p)
	}
}
