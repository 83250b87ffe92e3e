package collectives

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// marksOf returns those of steps with one collective, in which the process works and then waits.
func marksOf(steps int, work time.Duration, wait func(step int) time.Duration) (marks []mark) {
	var last mark
	for step := range steps {
		last = mark{last[0] + int64(work+wait(step)), last[1] + 1, last[2] + int64(wait(step))}
		marks = append(marks, last)
	}
	return marks
}

func TestWaits(t *testing.T) {
	always := func(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }
	require.Nil(t, waitsOf(marksOf(10, time.Second, always(0)), 1))
	require.Nil(t, waitsOf(marksOf(100, time.Second, always(0)), 0), "the pace is not known yet")

	for _, unit := range []time.Duration{time.Millisecond, time.Second} {
		waits := waitsOf(marksOf(1000, 3*unit, always(unit)), 1)
		require.EqualValues(t, 25, waits.Percents[10])
		require.EqualValues(t, 4*unit.Microseconds(), waits.StepUs)
	}

	eachTenth := func(step int) time.Duration { return time.Duration(step%10/9) * time.Minute }
	require.Equal(t, []byte{0, 100, 100}, waitsOf(marksOf(1000, 100*time.Millisecond, eachTenth), 1).Percents[17:])
}

func TestWaits_OfAnyMarksAreValid(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	number := func() int64 { return int64(random.Uint64()) >> random.IntN(64) }
	for range 200 {
		marks := marksOf(300, time.Second, func(int) time.Duration { return time.Duration(number()) })
		marks[random.IntN(300)] = mark{number(), number(), number()}
		if waits := waitsOf(marks, 1); waits != nil {
			require.LessOrEqual(t, waits.Percents[quantiles-1], byte(100))
		}
	}
}
