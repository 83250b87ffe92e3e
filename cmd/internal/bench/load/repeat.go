package load

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Span is the time that something took.
type Span struct{ Start, End time.Time }

// Duration is the length of the span.
func (s Span) Duration() time.Duration { return s.End.Sub(s.Start) }

// Repeater repeats one operation and remembers when each repetition succeeded. The gaps between
// them show for how long a service was unavailable. Its methods are safe for concurrent use.
type Repeater struct {
	// Pause is the time between two repetitions.
	Pause time.Duration

	mu    sync.Mutex
	spans []Span
}

const (
	// flowSuccesses is the number of successes that prove that a service works.
	flowSuccesses = 5
	// flowLimit is how long Flow waits for those successes.
	flowLimit = time.Minute
)

// Run repeats the operation until ctx ends. The operation reports whether it succeeded.
func (r *Repeater) Run(ctx context.Context, operation func(ctx context.Context, n int) bool) {
	for n := 0; ctx.Err() == nil; n++ {
		start := time.Now()
		if operation(ctx, n) {
			r.mu.Lock()
			r.spans = append(r.spans, Span{start, time.Now()})
			r.mu.Unlock()
		}
		_ = Sleep(ctx, r.Pause)
	}
}

// Spans returns all successful repetitions in order.
func (r *Repeater) Spans() []Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.spans[:len(r.spans):len(r.spans)]
}

// Flow waits until the service works: flowSuccesses repetitions begun after start have succeeded.
func (r *Repeater) Flow(ctx context.Context, start time.Time) error {
	ctx, cancel := context.WithTimeoutCause(ctx, flowLimit, errors.New("the service does not answer"))
	defer cancel()
	for {
		spans := r.Spans()
		if n := len(spans); n >= flowSuccesses && spans[n-flowSuccesses].Start.After(start) {
			return nil
		}
		if err := Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}

// LongestGap returns the longest time between two successes, of those gaps that end after from.
func (r *Repeater) LongestGap(from time.Time) (longest Span) {
	spans := r.Spans()
	for i := len(spans) - 1; i > 0 && spans[i].End.After(from); i-- {
		if gap := (Span{spans[i-1].End, spans[i].End}); gap.Duration() > longest.Duration() {
			longest = gap
		}
	}
	return longest
}
