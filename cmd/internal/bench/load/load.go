package load

import (
	"context"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// progressInterval is the time between two lines of progress.
const progressInterval = 5 * time.Second

// Callers are clients that each wait for an answer before they send the next request.
type Callers struct {
	Number   int
	Duration time.Duration
	// Batch is the number of operations in one call; 0 means 1.
	Batch int
	// CPU, if not nil, returns the processor time that the servers have used so far, in seconds.
	CPU func(ctx context.Context) (float64, error)
	// Progress receives the number of operations every few seconds; it may be nil.
	Progress io.Writer
}

// Result is what callers achieved. The latencies are those of calls, in milliseconds.
type Result struct {
	Operations int     `json:"operations"`
	Seconds    float64 `json:"seconds"`
	PerSecond  float64 `json:"per_second"`
	Summary
	// CPU is the processor time that all servers together spent per operation, in microseconds.
	CPU     float64         `json:"cpu_us,omitempty"`
	Samples []time.Duration `json:"-"`
}

// Run repeats call in each caller until Duration is over, or a call fails. caller is the index of
// the caller, and n numbers the calls of all callers. Both start at 0.
func (c Callers) Run(ctx context.Context, call func(ctx context.Context, caller, n int) error) (result Result, err error) {
	batch := max(c.Batch, 1)
	if c.CPU == nil {
		c.CPU = func(context.Context) (float64, error) { return 0, nil }
	}
	cpuBefore, err := c.CPU(ctx)
	if err != nil {
		return Result{}, err
	}
	samples := make([][]time.Duration, c.Number)
	var calls, done atomic.Int64
	stopProgress := Progress(c.Progress, "operations", &done)
	defer stopProgress()
	group, callCtx := errgroup.WithContext(ctx)
	start := time.Now()
	for i := range c.Number {
		group.Go(func() error {
			for callCtx.Err() == nil && time.Since(start) < c.Duration {
				sent := time.Now()
				n := int(calls.Add(1) - 1)
				if err := call(callCtx, i, n); err != nil {
					return err
				}
				samples[i] = append(samples[i], time.Since(sent))
				done.Add(int64(batch))
			}
			return nil
		})
	}
	err = group.Wait()
	if ctx.Err() != nil {
		return Result{}, context.Cause(ctx)
	}
	if err != nil {
		return Result{}, err
	}
	elapsed := time.Since(start).Seconds()
	cpuAfter, err := c.CPU(ctx)
	operations := float64(done.Load())
	result = Result{
		Operations: int(operations),
		Seconds:    math.Round(1000*elapsed) / 1000,
		PerSecond:  math.Round(operations / elapsed),
		CPU:        math.Round(1e7*(cpuAfter-cpuBefore)/max(operations, 1)) / 10, // microseconds, to one decimal
	}
	for _, s := range samples {
		result.Samples = append(result.Samples, s...)
	}
	result.Summary = Summarize(result.Samples)
	return result, err
}

// Progress prints a counter every few seconds until stop is called. A nil writer prints nothing.
func Progress(w io.Writer, what string, count *atomic.Int64) (stop func()) {
	if w == nil {
		return func() {}
	}
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(progressInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				fmt.Fprintf(w, "%d %s\n", count.Load(), what)
			case <-done:
				return
			}
		}
	}()
	return func() { close(done); <-ended }
}

// Sleep waits for d. It returns the cause if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
