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

func TestLongerStep(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		work, pause time.Duration
		every, step int
	}{
		{50 * ms, 300 * ms, 12, 12},
		{20 * ms, 300 * ms, 12, 12},
		{100 * ms, 200 * ms, 4, 4},
		{100 * ms, 0, 12, 0},
		{100 * ms, 100 * ms, 5, 0},   // a rank logs
		{100 * ms, 2000 * ms, 10, 0}, // a rank saves
	} {
		marks := marksOf(1000, c.work, func(i int) time.Duration { return c.pause * time.Duration(i%c.every/(c.every-1)) })
		require.EqualValues(t, c.step, longerStep(marks, pace{PerStep: 1}), c)
	}
	require.EqualValues(t, 18, longerStep(nil, pace{PerStep: 2, PerShardedStep: 18}))
}

func TestTimedMarks_JoinReadings(t *testing.T) {
	var timed timedMarks
	timed.add([]mark{{10, 0, 0}, {20, 1, 1}, {30, 2, 2}})
	timed.add([]mark{{20, 0, 0}, {30, 1, 1}, {40, 2, 2}})
	timed.add([]mark{{90, 0, 0}, {100, 1, 5}})
	require.Equal(t, []mark{{}, {10, 1, 1}, {20, 2, 2}, {30, 3, 3}, {40, 4, 8}}, timed.marks)
}
