package fsm_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/system/forecasttest"
	"muster/system/scheduler"
)

// TestRehearsal_BeginsFromAnyState forecasts the states of random histories, which have lost hosts,
// failed ranks and stops in progress. No rule may break, and the cluster's records must not change.
func TestRehearsal_BeginsFromAnyState(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*histories) {
		g := newGenerator(seed)
		g.Extreme = seed%2 == 1
		for step := range historyLength {
			g.Step()
			if step%10 != 9 {
				continue
			}
			before, err := fsmtest.Encode(g.State)
			if errors.Is(err, fsm.ErrRestoreStaged) {
				continue
			}
			require.NoError(t, err)
			_, _, err = forecasttest.Waits(g.State, &scheduler.Result{NowNs: g.State.ClockNs()}, "")
			require.NoError(t, err, "seed %d, step %d", seed, step)
			after, err := fsmtest.Encode(g.State)
			require.NoError(t, err)
			require.True(t, bytes.Equal(before, after), "seed %d, step %d", seed, step)
		}
	}
}
