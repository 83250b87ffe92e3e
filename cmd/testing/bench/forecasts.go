package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/rig"
	"muster/fsm/fsmtest"
	"muster/system/forecasttest"
)

// The forecasts of a replay are those of a leader. Some of the jobs that have to wait get one at
// their submission, which is compared with their first start. Waits count up to the horizon of a
// forecast, and an unknown start counts as one at the horizon.

const (
	// onlyForecasts is the value of -only that skips the comparison of policies.
	onlyForecasts = "FORECASTS"
	// recentWaits is how many waits of each size the guess without a forecast uses.
	recentWaits = 10
)

// guess has the predicted waits of a job, and its actual one.
type guess struct{ expected, late, recent, actual time.Duration }

// forecasts makes and keeps the guesses of a replay.
type forecasts struct {
	every, waited int
	sinceNs       map[string]int64        // of the jobs that wait for their first start
	open          map[string]guess        // of some of those
	recent        map[int][]time.Duration // the waits of the jobs that had to wait, by size
	guesses       []guess                 // of the jobs that have started
	err           error
}

func newForecasts(every int) forecasts {
	return forecasts{every: every, sinceNs: map[string]int64{}, open: map[string]guess{}, recent: map[int][]time.Duration{}}
}

// submitted notes a job that has just been submitted, and may forecast it.
func (f *forecasts) submitted(p *fsmtest.Pool, j job) {
	if f.every == 0 || p.Runs(j.name) {
		return
	}
	f.sinceNs[j.name] = p.ClockNs
	f.waited++
	if f.waited%f.every != 0 {
		return
	}
	expected, late, err := forecasttest.Waits(p.State, p.Result, j.name)
	if err != nil {
		f.err = fmt.Errorf("cannot forecast %s: %w", j.name, err)
		return
	}
	f.open[j.name] = guess{expected: expected, late: late, recent: f.recentWait(j.gpus)}
}

// recentWait returns the median of the latest waits of the jobs of a size; 0 if none has waited.
func (f *forecasts) recentWait(gpus int) time.Duration {
	waits := f.recent[gpus]
	if len(waits) == 0 {
		return 0
	}
	latest := slices.Sorted(slices.Values(waits[max(len(waits)-recentWaits, 0):]))
	return latest[len(latest)/2]
}

// started notes the start of a job. Only its first start counts.
func (f *forecasts) started(j job, nowNs int64) {
	sinceNs, hasWaited := f.sinceNs[j.name]
	if !hasWaited {
		return
	}
	delete(f.sinceNs, j.name)
	wait := time.Duration(nowNs - sinceNs)
	f.recent[j.gpus] = append(f.recent[j.gpus], wait)
	if g, ok := f.open[j.name]; ok {
		g.actual = wait
		f.guesses = append(f.guesses, g)
	}
}

// percent returns the share of the guesses for which something holds.
func (f *forecasts) percent(holds func(guess) bool) string {
	n := 0
	for _, g := range f.guesses {
		if holds(g) {
			n++
		}
	}
	return fmt.Sprintf("%.0f", 100*float64(n)/float64(max(len(f.guesses), 1)))
}

// withOneLimit returns a trace in which all jobs have the same time limit, which ends none of them.
// Those limits reveal nothing about the run times, unlike the limits that a replay derives.
func withOneLimit(trace []job) []job {
	const day = 24 * time.Hour
	longest := time.Duration(0)
	for _, j := range trace {
		longest = max(longest, j.limit, j.work)
	}
	trace = slices.Clone(trace)
	for i := range trace {
		trace[i].limit = min(longest.Truncate(day)+day, year)
	}
	return trace
}

// printForecasts replays a recorded trace twice, and prints how often the forecasts were right.
func (cfg *schedulerConfig) printForecasts(ctx context.Context, out io.Writer) error {
	if cfg.trace == "" || cfg.forecastEvery == 0 {
		return nil
	}
	trace, hosts, err := cfg.workload()
	if err != nil {
		return err
	}
	how := policy{name: onlyForecasts, awaitsSaves: true, forecastEvery: cfg.forecastEvery}
	traces := [][]job{trace, withOneLimit(trace)}
	results := make([]replayed, len(traces))
	group, ctx := errgroup.WithContext(ctx)
	for i, trace := range traces {
		group.Go(func() (err error) {
			results[i], err = how.replay(ctx, trace, hosts, cfg.assumed)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}

	own, same := &results[0].forecasts, &results[1].forecasts
	rows := [][]string{
		{onlyForecasts, "THE REPLAY'S LIMITS", "ONE LIMIT FOR ALL"},
		{"jobs with a forecast", fmt.Sprint(len(own.guesses)), fmt.Sprint(len(same.guesses))},
	}
	add := func(name string, holds func(guess) bool) {
		rows = append(rows, []string{name + ", %", own.percent(holds), same.percent(holds)})
	}
	add("the expected start is near", func(g guess) bool { return forecasttest.IsNear(g.expected, g.actual) })
	add("the late start is near", func(g guess) bool { return forecasttest.IsNear(g.late, g.actual) })
	add("the median of recent waits is near", func(g guess) bool { return forecasttest.IsNear(g.recent, g.actual) })
	fmt.Fprintln(out)
	rig.Table(out, rows)
	fmt.Fprintln(out, "Near means within a factor of two, or ten minutes, of the actual wait.")
	return nil
}
