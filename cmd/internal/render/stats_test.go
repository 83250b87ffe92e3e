package render

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func exampleStats() *musterv1.StatsResponse {
	median, low := []float64{4, 8, 0, -1, 6}, []float64{1, 2, 0, -1, 3}
	return &musterv1.StatsResponse{
		IntervalMs: 60_000, Ranks: 64,
		Attempts: []*musterv1.StatsResponse_Mark{{Attempt: 1}, {UnixMs: 240_000, Attempt: 2}},
		Saves:    []*musterv1.StatsResponse_Mark{{UnixMs: 70_000, Attempt: 1}, {UnixMs: 1 << 60}},
		Curves: []*musterv1.Curve{{
			Kind: musterv1.Curve_KIND_STEPS, Median: median, High: median, Low: low,
			Outlier: &musterv1.Curve_Line{Rank: 12, Machine: "gpu\x1b02", Values: low},
		}},
	}
}

func TestStats(t *testing.T) {
	var text Buffer
	Stats(&text, "train", exampleStats())
	require.Equal(t, `train: 64 ranks, 5m from 1970-01-01 00:00:00 UTC; a column is 1m

steps a second: last 6, peak 8
         8 │ █
           │ █  █
           │██  █
           │██_ █
         0 └1s──2
   highest  ▄█_ ▆
    lowest  ▁▂_ ▃
   rank 12  ▁▂_ ▃
            rank 12 on gpu 02 stands out

On the axis, a number marks the start of that attempt, and s marks a checkpoint. The median rank is shown above the axis.

`, text.String())
}

func TestStatsCSV(t *testing.T) {
	var text Buffer
	StatsCSV(&text, "train", exampleStats())
	require.Equal(t, `train,1970-01-01T00:00:00Z,1,false,4,1,4,,,,,,,,,,,,
train,1970-01-01T00:01:00Z,,true,8,2,8,,,,,,,,,,,,
train,1970-01-01T00:02:00Z,,false,0,0,0,,,,,,,,,,,,
train,1970-01-01T00:03:00Z,,false,,,,,,,,,,,,,,,
train,1970-01-01T00:04:00Z,2,false,6,3,6,,,,,,,,,,,,
`, text.String())
}
