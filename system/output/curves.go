package output

import (
	"math"
	"slices"
	"strconv"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

const (
	// maxLines is the number of ranks that a curve shows one by one.
	maxLines = 4
	// A rank stands out if the area between its line and the median is outlierFactor times that of
	// the typical rank, and at least outlierShare of the area below the median.
	outlierFactor, outlierShare = 3, 0.05
	// digits is the precision of values. More would only lengthen their JSON.
	digits = 4
)

// line is one quantity of a rank at each point.
type line struct {
	last   *musterv1.OutputRun
	values []float32
}

// curveOf summarizes one or more lines.
func curveOf(kind musterv1.Curve_Kind, lines []line) *musterv1.Curve {
	curve := &musterv1.Curve{Kind: kind}
	var known []float64
	for point := range lines[0].values {
		known = known[:0]
		for _, l := range lines {
			if isValue(l.values[point]) {
				known = append(known, float64(l.values[point]))
			}
		}
		if len(known) == 0 {
			known = append(known, bounds.NoValue)
		}
		slices.Sort(known)
		curve.Low = append(curve.Low, rounded(known[0]))
		curve.Median = append(curve.Median, rounded(medianOf(known)))
		curve.High = append(curve.High, rounded(known[len(known)-1]))
	}
	if len(lines) > maxLines {
		curve.Outlier = outlierOf(lines, curve.Median)
		return curve
	}
	for _, l := range lines {
		curve.Lines = append(curve.Lines, l.message())
	}
	return curve
}

// outlierOf returns the line that is furthest from the median; nil unless it stands out.
func outlierOf(lines []line, medians []float64) *musterv1.Curve_Line {
	var area float64
	distances := make([]float64, len(lines))
	for point, median := range medians {
		area += max(median, 0)
		for i, l := range lines {
			if isValue(l.values[point]) {
				distances[i] += math.Abs(float64(l.values[point]) - median)
			}
		}
	}
	furthest, typical := slices.Max(distances), medianOf(slices.Sorted(slices.Values(distances)))
	if furthest <= max(outlierFactor*typical, outlierShare*area) {
		return nil
	}
	return lines[slices.Index(distances, furthest)].message()
}

func (l line) message() *musterv1.Curve_Line {
	m := &musterv1.Curve_Line{Rank: l.last.Rank, Machine: l.last.Machine}
	for _, value := range l.values {
		m.Values = append(m.Values, rounded(float64(value)))
	}
	return m
}

func medianOf(sorted []float64) float64 {
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func rounded(value float64) float64 {
	value, _ = strconv.ParseFloat(strconv.FormatFloat(value, 'g', digits, 64), 64)
	return value
}
