package series

import (
	"sync"
	"time"

	"muster/system/output/bounds"
)

const (
	// A series is thinned when it reaches maxSpans spans. The latest recentSpans stay as they are, and
	// the older spans are merged until about oldSpans to 2*oldSpans remain.
	maxSpans, recentSpans, oldSpans = 1024, 256, 256
	// Two readings more than maxPause apart make no span, and leave a gap in the series.
	maxPause = time.Minute
	// saveDelay is how late the agent may notice a saved checkpoint. An older save is ignored.
	saveDelay = 2 * time.Second
)

// None is the value of a quantity that is unknown. It is negative.
const None = bounds.NoValue

// The indexes of quantities, in the order of Curve.Kind.
const (
	steps = iota
	gpu
	gpuMemory
	cpu
	memory
)

type values [bounds.Kinds]float32

// Reading is the state of a run at one moment.
type Reading struct {
	At     time.Time
	Step   uint64    // the last step that the program has reported; 0 if none
	StepAt time.Time // when the program last reported progress
	Saved  time.Time // when the program last finished saving a checkpoint; zero if never

	// Each of these may be None.

	CPUSeconds, MemoryBytes    float64
	GPUPercent, GPUMemoryBytes float64
}

// span is an interval with the mean of each quantity. Its fields are also the format of the file.
type span struct {
	FromMs, UntilMs int64
	SavedMs         int64 // the end of its last save; 0 if none
	Means           values
}

func (s span) middleMs() int64 { return (s.FromMs + s.UntilMs) / 2 }

// Series is the time series of one run. Safe for concurrent use.
type Series struct {
	order   uint64 // the spawn order of the run
	damaged bool   // its file had records that could not be read

	mu     sync.Mutex
	spans  []span // ascending, and without overlap
	stored int    // the number of leading spans that the file has unchanged
	last   Reading
	pace   pace
}

// New returns the empty series of the run with a spawn order.
func New(order uint64) *Series { return &Series{order: order} }

// Add appends a span for the time since the previous reading, and thins the series if it is full.
func (s *Series) Add(current Reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.last
	took := current.At.Sub(before.At)
	if took < time.Millisecond {
		return
	}
	s.last = current
	if took > maxPause { // also true for the first reading
		s.last.Saved = time.Time{} // a recent save belongs to the next span
		s.pace = pace{}
		s.pace.restart(current)
		return
	}
	next := spanBetween(before, current)
	s.endBy(next.FromMs)
	s.spans = append(s.spans, next)
	s.setStepRate(s.pace.update(before, current))
	if len(s.spans) >= maxSpans {
		s.thin()
	}
}

// spanBetween returns a span without its rate of steps.
func spanBetween(before, current Reading) span {
	took := current.At.Sub(before.At) // on the monotonic clock
	one := span{FromMs: current.At.Add(-took).UnixMilli(), UntilMs: current.At.UnixMilli()}
	one.Means = values{
		steps: None, cpu: None, memory: float32(current.MemoryBytes),
		gpu: float32(current.GPUPercent), gpuMemory: float32(current.GPUMemoryBytes),
	}
	// Without a control group, a process that ends may take its processor time with it.
	if before.CPUSeconds != None && current.CPUSeconds >= before.CPUSeconds {
		one.Means[cpu] = float32((current.CPUSeconds - before.CPUSeconds) / took.Seconds())
	}
	hasNewSave := !current.Saved.Equal(before.Saved) && before.At.Sub(current.Saved) < saveDelay
	if hasNewSave {
		one.SavedMs = min(max(current.Saved.UnixMilli(), one.FromMs), one.UntilMs-1)
	}
	return one
}

// endBy shifts all spans back so that none ends after unixMs. Only a clock set back requires that.
func (s *Series) endBy(unixMs int64) {
	if len(s.spans) == 0 {
		return
	}
	overlap := s.spans[len(s.spans)-1].UntilMs - unixMs
	if overlap <= 0 {
		return
	}
	for i := range s.spans {
		one := &s.spans[i]
		one.FromMs -= overlap
		one.UntilMs -= overlap
		if one.SavedMs != 0 {
			one.SavedMs -= overlap
		}
	}
	s.stored = 0
}

// setStepRate sets the rate of the latest spans: those whose middle is no older than within.
func (s *Series) setStepRate(rate float64, within time.Duration) {
	fromMs := s.last.At.Add(-within).UnixMilli()
	for i := len(s.spans) - 1; i >= 0 && s.spans[i].middleMs() >= fromMs; i-- {
		s.spans[i].Means[steps] = float32(rate)
		s.stored = min(s.stored, i)
	}
}

// thin merges adjacent old spans up to a common width, so all old parts keep equal detail.
func (s *Series) thin() {
	old, recent := s.spans[:len(s.spans)-recentSpans], s.spans[len(s.spans)-recentSpans:]
	widthMs := (old[len(old)-1].UntilMs - old[0].FromMs) / oldSpans
	var thinned []span
	for len(old) > 0 {
		n := 1
		for n < len(old) && old[n].UntilMs-old[0].FromMs <= widthMs {
			n++
		}
		thinned = append(thinned, merge(old[:n], old[0].FromMs, old[n-1].UntilMs))
		old = old[n:]
	}
	s.spans = append(thinned, recent...)
	s.stored = 0
}

// merge returns one span for an interval. It weighs each of spans by its overlap with the interval.
func merge(spans []span, fromMs, untilMs int64) span {
	merged := span{FromMs: fromMs, UntilMs: untilMs}
	var sums, weights [bounds.Kinds]float64
	for _, one := range spans {
		if one.FromMs >= untilMs {
			break
		}
		if fromMs <= one.SavedMs && one.SavedMs < untilMs {
			merged.SavedMs = one.SavedMs
		}
		weight := float64(min(one.UntilMs, untilMs) - max(one.FromMs, fromMs))
		for kind, mean := range one.Means {
			if mean >= 0 {
				sums[kind] += weight * float64(mean)
				weights[kind] += weight
			}
		}
	}
	for kind, weight := range weights {
		merged.Means[kind] = None
		if weight > 0 {
			merged.Means[kind] = float32(sums[kind] / weight)
		}
	}
	return merged
}
