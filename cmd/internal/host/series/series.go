package series

import (
	"sync"
	"time"

	"muster/system/output/bounds"
)

const (
	// A series is thinned when it has maxSpans. Its recentSpans stay as they are, and the others
	// become between oldSpans and about twice as many.
	maxSpans, recentSpans, oldSpans = 1024, 256, 256
	// maxPause is the longest time between two readings that is no gap.
	maxPause = time.Minute
	// saveDelay is how late the agent may notice a save. An older one precedes this agent.
	saveDelay = 2 * time.Second
)

// None is the value of a quantity that is unknown.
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
	Step   uint64    // the last one that it has reported; 0 if none
	StepAt time.Time // when it has last reported progress
	Saved  time.Time // the end of its last save; zero if none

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

// Add records the time since the previous reading.
func (s *Series) Add(now Reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.last
	took := now.At.Sub(before.At)
	if took < time.Millisecond {
		return
	}
	s.last = now
	if took > maxPause { // also the first reading
		s.last.Saved = time.Time{} // a recent save belongs to the next span
		s.pace = pace{}
		s.pace.restart(now)
		return
	}
	next := spanBetween(before, now)
	s.endBy(next.FromMs)
	s.spans = append(s.spans, next)
	s.setStepRate(s.pace.update(before, now))
	if len(s.spans) >= maxSpans {
		s.thin()
	}
}

// spanBetween returns a span without its rate of steps.
func spanBetween(before, now Reading) span {
	took := now.At.Sub(before.At) // on the monotonic clock
	one := span{FromMs: now.At.Add(-took).UnixMilli(), UntilMs: now.At.UnixMilli()}
	one.Means = values{
		steps: None, cpu: None, memory: float32(now.MemoryBytes),
		gpu: float32(now.GPUPercent), gpuMemory: float32(now.GPUMemoryBytes),
	}
	// Without a control group, a process that ends may take its processor time with it.
	if before.CPUSeconds != None && now.CPUSeconds >= before.CPUSeconds {
		one.Means[cpu] = float32((now.CPUSeconds - before.CPUSeconds) / took.Seconds())
	}
	hasNewSave := !now.Saved.Equal(before.Saved) && before.At.Sub(now.Saved) < saveDelay
	if hasNewSave {
		one.SavedMs = min(max(now.Saved.UnixMilli(), one.FromMs), one.UntilMs-1)
	}
	return one
}

// endBy moves all spans back if they end after a time, since the clock was then set back.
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

// thin merges old spans up to one width, so the start of a run keeps as much detail as its middle.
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
