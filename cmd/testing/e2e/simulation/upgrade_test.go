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

func TestPlansOf_StartWithEachVersion(t *testing.T) {
	starts := map[uint32]int{}
	for seed := range uint64(2 * (previousRules + 2)) {
		p := plansOf(seed, string(usualPlan), 0)[0]
		starts[newSetup(p).rules]++
		require.Equal(t, p.Rules < fsm.MachineVersion, upgradesIn(p) == 1, "%v with rules %d", p, p.Rules)
	}
	for rules := uint32(1); rules <= fsm.MachineVersion; rules++ {
		require.Positive(t, starts[rules], "rules %d", rules)
	}
	require.Greater(t, starts[previousRules], starts[1])
}

func TestPlansOf_ForceAVersion(t *testing.T) {
	for seed := range uint64(8) {
		plans := plansOf(seed, "", 3)
		require.Len(t, plans, 1, "the special variants need the newest rules")
		require.EqualValues(t, 3, newSetup(plans[0]).rules)
		require.Equal(t, 1, upgradesIn(plans[0]))
		require.Contains(t, plans[0].command("-logs"), "-rules 3 -logs")
	}
}
