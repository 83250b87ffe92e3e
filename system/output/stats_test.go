package output

import (
	"cmp"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// statsOf returns the curves of a world that is four seconds old. Its ranks have ended on host a,
// whose answer may be nil.
func statsOf(
	t *testing.T, ranks uint32, answer func(*musterv1.OutputQuery) *musterv1.HostOutput,
) *musterv1.StatsResponse {
	s := serviceWithHost()
	s.cfg.Send = func(host *musterv1.ProcRef, r *musterv1.SessionResponse) bool {
		if m := answer(r.GetOutputQuery()); m != nil {
			m.Host, m.Query, m.NowUnixMs = host, r.GetOutputQuery().Id, cmp.Or(m.NowUnixMs, time.Now().UnixMilli())
			s.Receive(m)
		}
		return true
	}
	for rank := range ranks {
		s.store.add(&musterv1.Excerpt{Run: &musterv1.OutputRun{Machine: "a", Rank: rank, Attempt: 1}})
	}
	w := &musterv1.WorldRecord{Attempt: 1, Totals: &musterv1.Totals{StartedUnixMs: time.Now().UnixMilli() - 4000}}
	return s.Stats(t.Context(), w, &musterv1.StatsRequest{})
}

func stepsFrom(first uint32, means ...float32) *musterv1.HostOutput {
	return &musterv1.HostOutput{Series: &musterv1.Series{First: first, Kinds: []*musterv1.Series_Values{{Means: means}}}}
}

func TestStats_BadAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := []*musterv1.HostOutput{
			stepsFrom(0, float32(math.NaN()), float32(math.Inf(1)), -7, 0.1),
			stepsFrom(math.MaxUint32, 1),
			stepsFrom(0, 1, 2, 3, 4, 5),
			{Excerpt: &musterv1.Excerpt{}},
			{Series: &musterv1.Series{Damaged: true, Kinds: make([]*musterv1.Series_Values, 99)}},
			{Series: &musterv1.Series{BeganUnixMs: math.MaxInt64, SavesUnixMs: []int64{math.MinInt64, 1, math.MaxInt64}}},
		}
		r := statsOf(t, uint32(len(answers)), func(q *musterv1.OutputQuery) *musterv1.HostOutput {
			return answers[q.Run.Rank]
		})
		require.Equal(t, []float64{-1, -1, -1, 0.1}, r.Curves[0].Median)
		require.EqualValues(t, 1, r.Ranks)
		require.Empty(t, append(r.Saves, r.Attempts...))
		require.Equal(t, []string{
			"rank 3: no curves from host a: its agent is too old to record them; upgrade it",
			"rank 4: the curves have gaps: their file on host a is damaged",
			"ranks 1-2: no curves from host a: its answer is malformed",
		}, r.Notes)
	})
}

func TestStats_WaitsOnceForASilentHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := statsOf(t, 8, func(*musterv1.OutputQuery) *musterv1.HostOutput { return nil })
		require.Equal(t, []string{"ranks 0-7: no curves from host a: it does not answer"}, r.Notes)
	})
}

func TestStats_CorrectsTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, ofHost := time.Now().UnixMilli(), time.Now().Add(time.Hour).UnixMilli()
		var from int64
		r := statsOf(t, 1, func(q *musterv1.OutputQuery) *musterv1.HostOutput {
			from = q.Series.FromUnixMs
			series := &musterv1.Series{BeganUnixMs: ofHost - 3000, SavesUnixMs: []int64{ofHost - 7}}
			return &musterv1.HostOutput{NowUnixMs: ofHost, Series: series}
		})
		require.Equal(t, ofHost-4000, from)
		require.Equal(t, now-3000, r.Attempts[0].UnixMs)
		require.Equal(t, now-7, r.Saves[0].UnixMs)
	})
}

func TestStats_NoOutlierAmongScatteredRanks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := statsOf(t, 8, func(q *musterv1.OutputQuery) *musterv1.HostOutput { return stepsFrom(1, float32(q.Run.Rank)) })
		require.Equal(t, []float64{-1, 3.5, -1, -1}, r.Curves[0].Median)
		require.Nil(t, r.Curves[0].Outlier)
	})
}

func TestAxisOf_Bounded(t *testing.T) {
	w := &musterv1.WorldRecord{Ended: 1, Condition: &musterv1.Condition{SinceUnixMs: 1 << 41}}
	ranks := make([][]source, maxCharted)
	for i := range ranks {
		ranks[i] = []source{{run: &musterv1.OutputRun{BeganUnixMs: math.MinInt64}}}
	}
	greedy := &musterv1.StatsRequest{Points: math.MaxUint32, WithinNs: math.MaxInt64}
	require.EqualValues(t, 1000, axisOf(w, greedy, ranks[:1]).Points)
	require.EqualValues(t, 256, axisOf(w, greedy, ranks).Points)
	require.EqualValues(t, 1, axisOf(w, greedy, nil).Points)
	require.EqualValues(t, 60, axisOf(w, &musterv1.StatsRequest{WithinNs: int64(time.Minute)}, ranks).Points)
}
