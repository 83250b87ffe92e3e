package load

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// Summary describes a distribution of latencies in milliseconds. It is zero without a sample.
type Summary struct {
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
	Max float64 `json:"max_ms"`
}

// Summarize computes the summary of samples.
func Summarize(samples []time.Duration) Summary {
	sorted := slices.Sorted(slices.Values(samples))
	return Summary{Permille(sorted, 500), Permille(sorted, 990), Permille(sorted, 1000)}
}

// Permille returns the p/1000 quantile of sorted samples in milliseconds, by the nearest-rank
// method. It returns 0 if there is no sample.
func Permille(sorted []time.Duration, p int) float64 {
	if len(sorted) == 0 {
		return 0
	}
	count := (len(sorted)*p + 999) / 1000 // rounded up
	return Milliseconds(sorted[count-1])
}

// Milliseconds converts a duration, rounded to hundredths.
func Milliseconds(d time.Duration) float64 {
	return math.Round(float64(d)/float64(10*time.Microsecond)) / 100
}

// Histogram draws how many samples fall into each bucket. The bounds are 1, 2 and 5 times powers
// of ten, from 0.1 ms.
func Histogram(samples []time.Duration) string {
	const width = 40
	bounds := []time.Duration{100 * time.Microsecond}
	for decade := bounds[0]; decade < time.Minute; decade *= 10 {
		bounds = append(bounds, 2*decade, 5*decade, 10*decade)
	}
	counts := make([]int, len(bounds)+1)
	for _, s := range samples {
		i, _ := slices.BinarySearch(bounds, s+1) // +1, since a bucket excludes its upper bound
		counts[i]++
	}
	maxCount := max(slices.Max(counts), 1)
	var text strings.Builder
	for i, n := range counts[:len(bounds)] {
		if n > 0 {
			fmt.Fprintf(&text, "  < %5v %-*s %d\n", bounds[i], width, strings.Repeat("#", (n*width+maxCount-1)/maxCount), n)
		}
	}
	if n := counts[len(bounds)]; n > 0 {
		fmt.Fprintf(&text, "  more    %d\n", n)
	}
	return text.String()
}
