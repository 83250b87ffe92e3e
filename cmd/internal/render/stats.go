package render

import (
	"encoding/csv"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// A curve is drawn as bars, one column for each point. The median gets several rows. Below it, each
// rank of a small job gets one row, or else the range and the outlier do. All rows of a curve have
// the same scale, from 0. A negative value is a gap in the data, and is blank. 0 is drawn as "_".

const (
	// StatsMargin is the number of columns to the left of a curve.
	StatsMargin = 12
	medianRows  = 4
)

var eighths = []rune(" ▁▂▃▄▅▆▇█")

// quantity describes a kind of curve.
type quantity struct {
	kind          musterv1.Curve_Kind
	title, column string
	text          func(float64) string
}

// quantities has the order of the CSV. Scripts count its columns, so add new ones at the end.
var quantities = []quantity{
	{musterv1.Curve_KIND_STEPS, "steps a second", "steps_per_second", rateText},
	{musterv1.Curve_KIND_GPU, "use of GPUs", "gpu_percent", func(v float64) string { return fmt.Sprintf("%.0f%%", v) }},
	{musterv1.Curve_KIND_GPU_MEMORY, "memory of GPUs", "gpu_memory_bytes", meanBytesText},
	{musterv1.Curve_KIND_CPU, "CPUs", "cpus", rateText},
	{musterv1.Curve_KIND_MEMORY, "memory", "memory_bytes", meanBytesText},
}

func meanBytesText(bytes float64) string { return MemoryText(uint64(bytes)) }

func rateText(rate float64) string {
	if rate >= 100 {
		return fmt.Sprintf("%.0f", rate)
	}
	return fmt.Sprintf("%.3g", rate)
}

// in returns the curve of a quantity, or nil.
func (q quantity) in(stats *musterv1.StatsResponse) *musterv1.Curve {
	for _, curve := range stats.GetCurves() {
		if curve.GetKind() == q.kind {
			return curve
		}
	}
	return nil
}

func pointsOf(stats *musterv1.StatsResponse) int {
	if len(stats.GetCurves()) == 0 || stats.IntervalMs <= 0 {
		return 0
	}
	return len(stats.Curves[0].GetMedian())
}

// attemptsByPoint maps marks, which are saves or starts of attempts, to the points of the curves.
// Each point gets the attempt number of its last mark, at least 1, or 0 if it has no mark.
func attemptsByPoint(stats *musterv1.StatsResponse, marks []*musterv1.StatsResponse_Mark) []uint32 {
	attempts := make([]uint32, pointsOf(stats))
	for _, mark := range marks {
		point := (mark.GetUnixMs() - stats.FromUnixMs) / max(stats.IntervalMs, 1)
		if 0 <= point && point < int64(len(attempts)) {
			attempts[point] = max(mark.GetAttempt(), 1)
		}
	}
	return attempts
}

// Stats draws the curves of a job, without the notes.
func Stats(t *Buffer, job string, stats *musterv1.StatsResponse) {
	points := int64(pointsOf(stats))
	if points == 0 {
		t.Line("%s has no curves. Hosts record them once a rank has run for a few seconds.", job)
		return
	}
	t.Line("%s: %s, %s from %s UTC; a column is %s", job, Plural(stats.Ranks, "rank"),
		RoughText(points*stats.IntervalMs*int64(time.Millisecond)), UTCText(stats.FromUnixMs, time.DateTime),
		LimitText(stats.IntervalMs*int64(time.Millisecond)))
	axis := axisText(stats)
	for _, q := range quantities {
		known := slices.DeleteFunc(slices.Clone(q.in(stats).GetMedian()), func(v float64) bool { return v < 0 })
		if len(known) > 0 {
			t.Line("\n%s: last %s, peak %s", q.title, q.text(known[len(known)-1]), q.text(slices.Max(known)))
			q.draw(t, q.in(stats), axis)
		}
	}
	t.Line("\nOn the axis, a number marks the start of that attempt, and s marks a checkpoint.%s\n",
		textIf(stats.Ranks > 1, " The median rank is shown above the axis."))
}

// axisText returns a line with the marks of attempts and saves. An attempt without room for its
// number is a plus sign.
func axisText(stats *musterv1.StatsResponse) string {
	axis := slices.Repeat([]rune{'─'}, pointsOf(stats))
	for point, attempt := range attemptsByPoint(stats, stats.Saves) {
		if attempt != 0 {
			axis[point] = 's'
		}
	}
	next := len(axis) + 1 // the point of the label to the right
	for point, attempt := range slices.Backward(attemptsByPoint(stats, stats.Attempts)) {
		if attempt == 0 {
			continue
		}
		label := fmt.Sprint(attempt)
		if point+len(label) >= next {
			label = "+"
		}
		copy(axis[point:], []rune(label))
		next = point
	}
	return string(axis)
}

func (q quantity) draw(t *Buffer, curve *musterv1.Curve, axis string) {
	top := slices.Max(slices.Concat(curve.Median, curve.High))
	if q.kind == musterv1.Curve_KIND_GPU {
		top = 100
	}
	write := func(label, row string) { t.Line("%*s %s", StatsMargin-2, label, strings.TrimRight(row, " ")) }
	for row := medianRows - 1; row >= 0; row-- {
		write(textIf(row == medianRows-1, q.text(top)), "│"+bars(curve.Median, top, row, medianRows))
	}
	write("0", "└"+axis)
	writeSmall := func(label string, values []float64) { write(label, " "+bars(values, top, 0, 1)) }
	switch {
	case len(curve.Lines) == 0: // Only small jobs have a line for each rank.
		writeSmall("highest", curve.High)
		writeSmall("lowest", curve.Low)
	case len(curve.Lines) > 1:
		for _, line := range curve.Lines {
			writeSmall(fmt.Sprint("rank ", line.GetRank()), line.GetValues())
		}
	}
	if outlier := curve.Outlier; outlier != nil {
		writeSmall(fmt.Sprint("rank ", outlier.Rank), outlier.Values)
		write("", fmt.Sprintf(" rank %d on %s stands out", outlier.Rank, OneLine(outlier.Machine)))
	}
}

// bars returns one row of a chart whose rows count from the bottom.
func bars(values []float64, top float64, row, rows int) string {
	cells := slices.Repeat([]rune{' '}, len(values))
	for i, value := range values {
		switch {
		case value > 0:
			height := max(int(math.Round(value/top*float64(8*rows))), 1) // in eighths of a row
			cells[i] = eighths[min(max(height-8*row, 0), 8)]
		case value == 0 && row == 0:
			cells[i] = '_'
		}
	}
	return string(cells)
}

// StatsHeader writes the header for StatsCSV.
func StatsHeader(t *Buffer) {
	header := []string{"job", "time", "attempt_started", "saved"}
	for _, q := range quantities {
		header = append(header, q.column, q.column+"_low", q.column+"_high")
	}
	t.Line("%s", strings.Join(header, ","))
}

// StatsCSV writes a row for each point. A gap is an empty cell.
func StatsCSV(t *Buffer, job string, stats *musterv1.StatsResponse) {
	w := csv.NewWriter(t)
	defer w.Flush()
	saves := attemptsByPoint(stats, stats.Saves)
	for point, attempt := range attemptsByPoint(stats, stats.Attempts) {
		row := []string{
			job, UTCText(stats.FromUnixMs+int64(point)*stats.IntervalMs, time.RFC3339),
			textIf(attempt != 0, fmt.Sprint(attempt)), strconv.FormatBool(saves[point] != 0),
		}
		for _, q := range quantities {
			curve := q.in(stats)
			row = append(row, cellAt(curve.GetMedian(), point), cellAt(curve.GetLow(), point), cellAt(curve.GetHigh(), point))
		}
		_ = w.Write(row) // a Buffer cannot fail
	}
}

func cellAt(values []float64, point int) string {
	if point >= len(values) || values[point] < 0 {
		return ""
	}
	return strconv.FormatFloat(values[point], 'f', -1, 64)
}
