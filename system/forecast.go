package system

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/internal/forecast"
	"muster/system/share"
)

// The leader forecasts the starts of waiting jobs (package forecast) in one background goroutine,
// and only on demand. The scheduler shares nothing with it, and never waits for it.
//
//  1. A caller finds that the state has changed since the last run, or that the run is old.
//  2. The caller requests the next run. A run in progress is not aborted, so callers get results
//     however often the state changes. All requests during a run share the next one.
//  3. The caller waits up to forecastPatience for that run, unless the last run was too costly to
//     be repeated that quickly (forecast_budget.go), or the run in progress has already taken that
//     long. It then takes the last finished run.
//
// So in a small cluster, a job has a forecast as soon as it is submitted. In a large one, listings
// do not wait, and get forecasts that may be a minute old.
//
// A run belongs to its term. A restore ends the term, so no forecast outlives its state.

const (
	// forecastPatience is how long a caller waits for a run.
	forecastPatience = 500 * time.Millisecond
	// forecastLifetime is how long a run serves while the state stays the same. Time alone changes
	// forecasts, since jobs outlast their expected ends.
	forecastLifetime = 10 * time.Second
	// maxOverdue is how long a forecast that has passed is shown as "now". It is unknown after that.
	maxOverdue = time.Minute
	// atOnce is the wait below which a job counts as starting now. It may await an overdue timer.
	atOnce = time.Second
)

// forecaster connects callers to the background runs of a term. Safe for concurrent use.
type forecaster struct {
	wanted   chan struct{} // capacity 1
	last     atomic.Pointer[forecastRun]
	began    atomic.Pointer[time.Time] // of the run in progress; nil if there is none
	finished changes

	whatIfs share.Lanes // see forecast_what_if.go
}

// isRunSlow reports whether the run in progress has outlasted the patience of a caller.
func (f *forecaster) isRunSlow() bool {
	began := f.began.Load()
	return began != nil && time.Since(*began) >= forecastPatience
}

// forecastRun is a finished run. It never changes.
type forecastRun struct {
	result *forecast.Forecast // nil if the run has failed
	input  forecastInput
	cost   time.Duration
}

// forecastInput tells which state a run has seen. All its fields only grow.
type forecastInput struct {
	number      uint64 // of the state; it also covers jobs that have no world
	poolChanges uint64 // planner.noted
	nowNs       int64
}

// serves reports whether a run, which may be nil, is new enough for a caller that has seen a state.
func (r *forecastRun) serves(seen forecastInput) bool {
	if r == nil {
		return false
	}
	hasAllChanges := r.input.number >= seen.number && r.input.poolChanges >= seen.poolChanges
	return hasAllChanges && seen.nowNs-r.input.nowNs < int64(forecastLifetime)
}

func (l *leadership) forecastInputOf(st *fsm.State) forecastInput {
	return forecastInput{number: st.Number(), poolChanges: l.planner.changeCount(), nowNs: l.clock.NowNs()}
}

// forecastOnDemand makes the runs that callers request, and keeps their score, until the term ends.
func (l *leadership) forecastOnDemand(ctx context.Context) {
	firsts := firstForecasts{}
	for {
		var scoreIsDue <-chan time.Time
		if len(firsts) > 0 {
			scoreIsDue = time.After(scoreInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-l.forecaster.wanted:
			l.runForecast(ctx, firsts)
		case <-scoreIsDue:
			l.counts.forecastBudget.run(ctx, func(pace func() error) { l.keepScore(firsts, nil, 0, pace) })
		}
	}
}

// runForecast makes and publishes a run, unless the last one is still current.
func (l *leadership) runForecast(ctx context.Context, firsts firstForecasts) {
	run := &forecastRun{}
	l.state.Read(func(st *fsm.State) { run.input = l.forecastInputOf(st) })
	if l.forecaster.last.Load().serves(run.input) {
		return
	}
	l.forecaster.began.Store(new(time.Now()))
	defer l.forecaster.began.Store(nil)
	var err error
	run.cost = l.counts.forecastBudget.run(ctx, func(pace func() error) {
		var snapshot *forecast.Snapshot
		var wallMs int64
		l.state.Read(func(st *fsm.State) {
			run.input, wallMs = l.forecastInputOf(st), l.wallMs()
			snapshot = forecast.Take(st, run.input.nowNs).After(l.planner.latest())
		})
		run.result, err = forecast.Run(snapshot, pace)
		if err == nil {
			l.keepScore(firsts, run.result, wallMs, pace)
		}
	})
	if ctx.Err() != nil {
		return
	}
	l.counts.forecasts.Add(1)
	l.forecaster.last.Store(run)
	l.forecaster.finished.notify()
	if err != nil {
		l.log.Error("the forecast has failed, so jobs show no expected start; please report it", "error", err)
		clock.Sleep(ctx, panicPause)
	}
}

// askForecast requests a run if the last one is not current, and waits for it if it will be quick.
func (l *leadership) askForecast(ctx context.Context) forecasts {
	seen := l.requestForecast()
	last := l.forecaster.last.Load()
	isCheap := last == nil || (last.result != nil && last.cost <= l.counts.forecastBudget.left())
	isQuick := isCheap && !l.forecaster.isRunSlow()
	if isQuick && !last.serves(seen) {
		sit := share.Stand(ctx)
		l.awaitForecast(ctx, seen)
		_ = sit() // the answer is nearly complete, and worth it even if the turn does not come
	}
	return l.lastForecast()
}

// requestForecast requests a run if the last one is not current. It returns the present input.
func (l *leadership) requestForecast() (seen forecastInput) {
	l.state.Read(func(st *fsm.State) { seen = l.forecastInputOf(st) })
	if !l.forecaster.last.Load().serves(seen) {
		select {
		case l.forecaster.wanted <- struct{}{}:
		default:
		}
	}
	return seen
}

func (l *leadership) awaitForecast(ctx context.Context, seen forecastInput) {
	ctx, cancel := context.WithTimeout(ctx, forecastPatience)
	defer cancel()
	for {
		finished := l.forecaster.finished.next()
		if l.forecaster.last.Load().serves(seen) {
			return
		}
		select {
		case <-finished:
		case <-ctx.Done():
			return
		case <-l.term.Context().Done():
			return
		}
	}
}

// forecasts is the last finished run, as one answer shows it.
type forecasts struct {
	result        *forecast.Forecast // nil without a run
	score         *musterv1.ForecastStatus
	nowNs, wallMs int64
}

func (l *leadership) lastForecast() forecasts {
	var result *forecast.Forecast
	if last := l.forecaster.last.Load(); last != nil {
		result = last.result
	}
	return forecasts{result: result, score: l.counts.forecastScore.status(), nowNs: l.clock.NowNs(), wallMs: l.wallMs()}
}

// status returns the age and the score of the forecasts.
func (f forecasts) status() *musterv1.ForecastStatus {
	status := proto.CloneOf(f.score)
	status.Cut = f.result == nil || f.result.Cut
	if f.result != nil {
		status.AgeNs = f.nowNs - f.result.NowNs
	}
	return status
}

// of returns the forecast for a waiting world, or for the next part of a job; nil if there is none.
func (f forecasts) of(generation uint64) *musterv1.Forecast {
	if f.result == nil {
		return nil
	}
	return f.describe(f.result.Start(generation), f.result.NowNs)
}

// ofPart is of for the name of a task or replica, which need not have a world.
func (f forecasts) ofPart(name string) *musterv1.Forecast {
	if f.result == nil {
		return nil
	}
	return f.describe(f.result.StartOfPart(name), f.result.NowNs)
}

// describe converts the times of a run that has read the state at readNs.
func (f forecasts) describe(times forecast.Times, readNs int64) *musterv1.Forecast {
	expectedMs, lateMs := f.unixMs(times.ExpectedNs), f.unixMs(times.LateNs)
	if expectedMs == 0 && lateMs == 0 {
		return nil
	}
	shownMs := cmp.Or(expectedMs, lateMs)
	if f.score.ShowsLate {
		shownMs = lateMs
	}
	return &musterv1.Forecast{StartUnixMs: shownMs, ExpectedUnixMs: expectedMs, LateUnixMs: lateMs, AgeNs: f.nowNs - readNs}
}

// unixMs converts a start on the cluster clock to the wall clock. 0 is unknown in both.
func (f forecasts) unixMs(startNs int64) int64 {
	wait := time.Duration(startNs - f.nowNs)
	if startNs == 0 || wait < -maxOverdue {
		return 0
	}
	return f.wallMs + max(wait, 0).Milliseconds()
}

// Forecasts returns a function that looks up when a waiting job or world will probably start. It
// takes a generation, or 0 and the name of a task or replica that has no world. The result is nil
// if the start is unknown, or this node does not lead.
//
// The first lookup counts as demand for forecasts, and may wait half a second for them. It does not
// wait if the answer is a later page of a listing, which has a pageToken.
func (s *System) Forecasts(ctx context.Context, pageToken string) func(generation uint64, name string) *musterv1.Forecast {
	ask := sync.OnceValue(func() forecasts {
		l, err := s.admitted()
		if err != nil {
			return forecasts{}
		}
		return l.forecastsOfPage(ctx, pageToken == "")
	})
	return func(generation uint64, name string) *musterv1.Forecast {
		if generation == 0 {
			return ask().ofPart(name)
		}
		return ask().of(generation)
	}
}
