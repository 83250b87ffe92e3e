package series

import (
	"bytes"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

func at(second int) time.Time { return time.Unix(1_800_000_000+int64(second), 0) }

func axis(from, interval int, points uint32) *musterv1.SeriesAxis {
	return &musterv1.SeriesAxis{FromUnixMs: at(from).UnixMilli(), IntervalMs: int64(interval) * 1000, Points: points}
}

// steady returns a reading of a program that does two steps a second on half a processor. Its
// memory is the second.
func steady(second int) Reading {
	return Reading{
		At: at(second), Step: uint64(1 + 2*second), StepAt: at(second),
		CPUSeconds: float64(second) / 2, MemoryBytes: float64(second), GPUPercent: None, GPUMemoryBytes: None,
	}
}

func addSteady(s *Series, from, to int) {
	for second := from; second <= to; second++ {
		s.Add(steady(second))
	}
}

func TestSteps(t *testing.T) {
	for name, c := range map[string]struct {
		steps []uint64
		want  []float32
	}{
		"none":               {[]uint64{0, 0, 0}, []float32{None, None}},
		"from a checkpoint":  {[]uint64{0, 5000, 5003}, []float32{None, 3}},
		"back":               {[]uint64{10, 12, 1, 3}, []float32{2, None, 2}},
		"a jump":             {[]uint64{1, 3, 9000, 9002}, []float32{2, None, 2}},
		"the largest":        {[]uint64{1, math.MaxUint64, math.MaxUint64}, []float32{None, 0}},
		"faster for good":    {[]uint64{1, 2, 102, 202}, []float32{1, None, 100}},
		"slower than a span": {[]uint64{1, 1, 1, 1, 2, 2}, []float32{.25, .25, .25, .25, .25}},
		"a hang":             {[]uint64{1, 3, 3, 3, 3}, []float32{2, 2, 0, 0}},
	} {
		s, r := New(1), Reading{}
		for second, step := range c.steps {
			r.At = at(second)
			if step != r.Step {
				r.Step, r.StepAt = step, r.At
			}
			s.Add(r)
		}
		require.Equal(t, c.want, s.Points(axis(0, 1, 100)).Kinds[steps].Means, name)
	}
}

func TestSeries_ThinsAWeek(t *testing.T) {
	const hour, hours = 3600, 7 * 24
	s := New(1)
	for second := 0; second <= hours*hour; second += 30 {
		r := steady(second)
		if second >= 100 {
			r.Saved = at(100)
		}
		s.Add(r)
		require.Less(t, len(s.spans), maxSpans)
	}
	week := s.Points(axis(-2*hour, hour, math.MaxUint32))
	require.EqualValues(t, 2, week.First)
	require.Equal(t, []int64{at(100).UnixMilli()}, week.SavesUnixMs)
	require.Len(t, week.Kinds[memory].Means, hours)
	for i := range hours {
		require.InDelta(t, i*hour+hour/2, week.Kinds[memory].Means[i], hour/4)
		require.EqualValues(t, 2, week.Kinds[steps].Means[i])
		require.EqualValues(t, 0.5, week.Kinds[cpu].Means[i])
		require.EqualValues(t, None, week.Kinds[gpu].Means[i])
	}
	require.Equal(t, []float32{hours*hour - 30, hours * hour}, s.Points(axis(hours*hour-60, 30, 2)).Kinds[memory].Means)
	require.Len(t, s.Points(axis(1, 0, math.MaxUint32)).Kinds[cpu].Means, bounds.MaxPoints)
}

func TestSeries_PauseIsAGap(t *testing.T) {
	s := New(1)
	addSteady(s, 0, 2)
	addSteady(s, 200, 202)
	require.Equal(t, []float32{2, None, 2}, s.Points(axis(0, 100, 9)).Kinds[steps].Means)
}

// store updates a file, and returns its content.
func store(t *testing.T, s *Series, path string) []byte {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	require.NoError(t, err)
	defer file.Close()
	require.NoError(t, s.Store(file))
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return data
}

func TestFile_FollowsTheSeries(t *testing.T) {
	s, path := New(7), filepath.Join(t.TempDir(), "series")
	for from := 0; from < 2*maxSpans; from += 300 {
		addSteady(s, from, from+299)
		read := Read(7, bytes.NewReader(store(t, s, path)))
		require.Equal(t, s.spans, read.spans)
		require.False(t, read.damaged)
		if from == 300 {
			require.NoError(t, os.Truncate(path, 100))
		}
	}
}

func TestFile_ClockWasSetBack(t *testing.T) {
	s := New(7)
	addSteady(s, 1000, 1002)
	s = Read(7, bytes.NewReader(store(t, s, filepath.Join(t.TempDir(), "series"))))
	addSteady(s, 2, 3)
	require.Equal(t, []float32{1001, 1002, 3}, s.Points(axis(0, 1, 9)).Kinds[memory].Means)
}

func TestFile_Damaged(t *testing.T) {
	s := New(7)
	addSteady(s, 0, 4)
	data := store(t, s, filepath.Join(t.TempDir(), "series"))
	require.Empty(t, Read(8, bytes.NewReader(data)).spans, "the file of another run")
	require.Empty(t, Read(7, rand.NewChaCha8([32]byte{})).spans, "endless garbage")
	require.Len(t, Read(7, bytes.NewReader(bytes.Repeat(data, 2))).spans, 4)
	data[recordBytes+30] ^= 1
	points := Read(7, bytes.NewReader(data[:len(data)-1])).Points(axis(0, 1, 9))
	require.True(t, points.Damaged)
	require.Equal(t, []float32{1, None, 3}, points.Kinds[memory].Means)
}
