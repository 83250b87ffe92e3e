package heal

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/load"
)

func TestMeasure_CountsHangsApartFromTheTimes(t *testing.T) {
	round := 0
	r, err := Measure(4, func() (time.Duration, error) {
		round++
		if round == 2 {
			return Deadline, errHung
		}
		return time.Duration(round) * time.Second, nil
	})
	require.NoError(t, err)
	require.Equal(t, 4, r.Rounds)
	require.Equal(t, 1, r.Hung)
	require.Equal(t, load.Summary{P50: 3000, P99: 4000, Max: 4000}, r.Summary)

	_, err = Measure(4, func() (time.Duration, error) { return 0, errors.New("rank 1 runs twice") })
	require.EqualError(t, err, "round 1: rank 1 runs twice")
}
