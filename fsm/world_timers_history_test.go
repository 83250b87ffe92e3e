package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

// Every timer of a world occurs in the histories, and the shift of its row moves its deadline.
func TestWorldTimers_ShiftTheirDeadlines(t *testing.T) {
	t.Parallel()
	unseen := fsm.WorldTimerKinds()
	for seed := range uint64(100) {
		g := newGenerator(seed)
		for range historyLength {
			g.Step()
			for timer := range g.State.OtherTimers() {
				delete(unseen, timer.Kind)
				require.NoError(t, g.State.CheckShift(timer), "seed %d", seed)
			}
		}
	}
	require.Empty(t, unseen, "teach the generator to reach these kinds of timers")
}
