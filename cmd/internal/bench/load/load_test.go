package load

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSummarize(t *testing.T) {
	require.Equal(t, Summary{}, Summarize(nil))
	var samples []time.Duration
	for i := range 200 {
		samples = append(samples, time.Duration(200-i)*time.Millisecond)
	}
	require.Equal(t, Summary{P50: 100, P99: 198, Max: 200}, Summarize(samples))
	require.Equal(t, Summary{P50: 1.23, P99: 1.23, Max: 1.23}, Summarize([]time.Duration{1234567}))
}

func TestHistogram(t *testing.T) {
	require.Equal(t, "  <   2ms ######################################## 2\n"+
		"  <   5ms ####################                     1\n"+
		"  more    1\n", Histogram([]time.Duration{time.Millisecond, 1500 * time.Microsecond, 2 * time.Millisecond, time.Hour}))
}

func TestCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		used := 0.0
		callers := Callers{Number: 4, Duration: time.Second, Batch: 8, CPU: func(context.Context) (float64, error) { used++; return used, nil }}
		result, err := callers.Run(t.Context(), func(context.Context, int, int) error { time.Sleep(10 * time.Millisecond); return nil })
		require.NoError(t, err)
		require.Len(t, result.Samples, 400)
		result.Samples = nil
		require.Equal(t, Result{Operations: 3200, Seconds: 1, PerSecond: 3200, Summary: Summary{10, 10, 10}, CPU: 312.5}, result)
		_, err = callers.Run(t.Context(), func(_ context.Context, _, n int) error { return errors.New("refused") })
		require.EqualError(t, err, "refused")
	})
}

func TestRepeater_LongestGapIncludesThePauseInProgress(t *testing.T) {
	zero := time.Now()
	at := func(ms int) time.Time { return zero.Add(time.Duration(ms) * time.Millisecond) }
	r := &Repeater{}
	for _, end := range []int{0, 200, 210, 250, 255, 300} {
		r.spans = append(r.spans, Span{at(end - 3), at(end)})
	}
	require.Equal(t, Span{at(255), at(300)}, r.LongestGap(at(252)))
	require.Equal(t, Span{at(0), at(200)}, r.LongestGap(at(100)), "it began before")
	require.Zero(t, r.LongestGap(at(301)))
}
