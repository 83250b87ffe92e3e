package system

import (
	"bytes"
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/forecast"
)

// compute stands for a run that needs some CPU time. Virtual time only passes in a sleep.
func compute(d time.Duration) func(pace func() error) {
	return func(pace func() error) {
		for spent := time.Duration(0); spent < d && pace() == nil; spent += time.Millisecond {
			time.Sleep(time.Millisecond)
		}
	}
}

func TestForecastBudget_IsATenthOfACore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var budget cpuBudget
		began := time.Now()
		require.Equal(t, 100*time.Millisecond, budget.run(t.Context(), compute(100*time.Millisecond)))
		require.Equal(t, 100*time.Millisecond, time.Since(began), "a small run does not pause")

		time.Sleep(time.Hour) // a quiet time earns no more than the burst
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		before := budget.total()
		var runs sync.WaitGroup
		for _, cost := range []time.Duration{time.Hour, time.Millisecond} {
			runs.Go(func() {
				for ctx.Err() == nil {
					budget.run(ctx, compute(cost))
				}
			})
		}
		runs.Wait()
		require.InDelta(t, time.Minute/10+forecastBurst, budget.total()-before, float64(20*time.Millisecond))
	})
}

// forecastPool returns a pool whose leader forecasts. Its only host runs w0 for an hour, and w1 and
// w2 wait with the same limit.
func forecastPool(t *testing.T) *gpuPool {
	p := newGPUPool(t, 1)
	for i := range 3 {
		p.createForAnHour(fmt.Sprint("w", i))
	}
	p.elect()
	go p.leader.forecastOnDemand(p.term.ctx)
	synctest.Wait()
	return p
}

func (p *gpuPool) createForAnHour(name string) {
	spec := gpuWorld(name, 8)
	spec.TimeLimitNs = int64(time.Hour)
	p.Create("red", "ann", spec)
}

// locked makes a change beside the leader's goroutine, which its timer may wake at any time.
func (p *gpuPool) locked(change func()) {
	p.term.mu.Lock()
	defer p.term.mu.Unlock()
	change()
}

func (p *gpuPool) forecastOf(name string) *musterv1.Forecast {
	return p.term.sys.Forecasts(p.t.Context(), "")(p.State.Generation(name), name)
}

func waitUntil(unixMs int64) time.Duration { return time.Until(time.UnixMilli(unixMs)) }

func TestForecast_RunsOnlyOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := forecastPool(t)
		p.term.sys.Forecasts(t.Context(), "") // an answer without a waiting job looks nothing up
		time.Sleep(time.Hour)
		require.Zero(t, p.term.sys.Stats().Forecasts)

		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() { p.forecastOf("w2") })
		}
		callers.Wait()
		require.InDelta(t, 2*time.Hour, waitUntil(p.forecastOf("w2").GetLateUnixMs()), float64(5*time.Minute))
		require.EqualValues(t, 1, p.term.sys.Stats().Forecasts, "all callers share a run")

		synctest.Wait()
		p.locked(func() { p.createForAnHour("w3") })
		time.Sleep(time.Second)
		require.EqualValues(t, 1, p.term.sys.Stats().Forecasts, "a change alone costs nothing")
		require.InDelta(t, 3*time.Hour, waitUntil(p.forecastOf("w3").GetLateUnixMs()), float64(5*time.Minute))
		require.EqualValues(t, 2, p.term.sys.Stats().Forecasts)
	})
}

func TestForecast_CallersDoNotWaitForASlowRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := forecastPool(t)
		overdraw := func() { p.leader.counts.forecastBudget.spend(forecastBurst + time.Second) }
		overdraw()
		began := time.Now()
		require.Nil(t, p.forecastOf("w1"))
		require.Equal(t, forecastPatience, time.Since(began))
		require.True(t, p.leader.lastForecast().status().Cut)
		require.Nil(t, p.forecastOf("w1"))
		require.Equal(t, forecastPatience, time.Since(began), "only the first caller waits for the run")

		time.Sleep(5 * time.Second)
		require.Zero(t, p.term.sys.Stats().Forecasts, "the run waits for the budget")
		synctest.Wait()
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 1, p.term.sys.Stats().Forecasts, "it finishes although its caller has left")

		synctest.Wait()
		p.locked(func() { p.createForAnHour("w3") })
		overdraw()
		began = time.Now()
		require.Positive(t, p.forecastOf("w1").GetAgeNs(), "the last run serves")
		require.Nil(t, p.forecastOf("w3"))
		require.Zero(t, time.Since(began))
	})
}

func TestForecast_ScoresTheFirstForecastOfEachJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := forecastPool(t)
		p.createForAnHour("cancelled")
		p.AheadMs = time.Now().UnixMilli() - time.Duration(p.ClockNs).Milliseconds()
		pass := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
			p.locked(func() { p.Run(d) })
		}
		p.forecastOf("w1") // expects w1 in an hour, and w2 in two

		pass(45 * time.Minute)
		p.locked(func() { p.Exit("w0", 0) })
		p.locked(func() { p.Stop("cancelled") })
		p.forecastOf("w2") // a better forecast does not replace the first
		pass(time.Minute)
		p.locked(func() { p.Exit("w1", 0) })
		pass(2 * scoreInterval)

		stats := p.term.sys.Stats()
		require.EqualValues(t, 2, stats.ScoredForecasts)
		require.EqualValues(t, 1, stats.NearForecasts)
		require.InDelta(t, 0.5, p.leader.lastForecast().status().NearShare, 0)

		time.Sleep(scoreInterval)
		synctest.Wait()
		fail := func() { t.Error("the leader reads the state although no job awaits its score") }
		p.locked(func() { p.term.duringRead = fail })
		time.Sleep(time.Hour)
	})
}

func TestForecast_APanicInTheScoreEndsNeitherTheLeaderNorTheForecasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := forecastPool(t)
		p.forecastOf("w1")
		synctest.Wait()
		var panics atomic.Int32
		panicInScore := func() {
			if bytes.Contains(debug.Stack(), []byte("scoreForecasts")) {
				panics.Add(1)
				panic("a bug")
			}
		}
		p.locked(func() { p.term.duringRead = panicInScore })
		p.locked(func() { p.createForAnHour("w3") })
		time.Sleep(5 * scoreInterval)
		require.EqualValues(t, 1, panics.Load(), "between runs")
		require.NotNil(t, p.forecastOf("w3"))
		require.EqualValues(t, 2, panics.Load(), "after a run")
	})
}

func TestForecast_ShowsTheLateStartWhileTheScoreIsPoor(t *testing.T) {
	var score forecastScore
	add := func(n int, isNear bool) {
		for range n {
			score.add(isNear)
		}
	}
	shown := func() time.Duration {
		f := forecasts{score: score.status()}
		times := forecast.Times{ExpectedNs: int64(time.Hour), LateNs: int64(5 * time.Hour)}
		return time.Duration(f.describe(times, 0).StartUnixMs) * time.Millisecond
	}
	add(minScoredToDistrust-1, false)
	require.Equal(t, time.Hour, shown())
	add(200, false)
	add(49, true)
	require.Equal(t, 5*time.Hour, shown())
	add(1, true)
	require.Equal(t, time.Hour, shown(), "half of the last 100 were near")
	require.EqualValues(t, scoreWindow, score.status().Scored)
}

func TestForecast_ATimeThatHasPassedIsNotShown(t *testing.T) {
	f := forecasts{score: &musterv1.ForecastStatus{}, nowNs: int64(time.Hour), wallMs: 1e6}
	require.EqualValues(t, f.wallMs, f.describe(forecast.Times{ExpectedNs: int64(time.Hour - time.Second)}, 0).StartUnixMs)
	require.Nil(t, f.describe(forecast.Times{ExpectedNs: int64(time.Minute)}, 0))
}

func TestForecast_ATimelineIsCutIfItOutlastsTheRun(t *testing.T) {
	known := forecasts{result: &forecast.Forecast{StaysUntilNs: int64(90 * time.Minute)}}
	read := fsm.StepReader(func(func(*fsm.State)) error { return nil })
	for span, isCut := range map[time.Duration]bool{time.Hour: false, 2 * time.Hour: true} {
		listing := &queueListing{q: &musterv1.QueueRequest{Timeline: &musterv1.TimelineRequest{SpanNs: int64(span)}}}
		timeline, err := listing.timeline(read, known)
		require.NoError(t, err)
		require.Equal(t, isCut, timeline.Cut, span)
	}
}

// A slow read of the state makes each run cost a second of the budget.
func TestForecastJob_AScriptDelaysOthersByOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := forecastPool(t)
		ask := func(address string) *musterv1.ForecastJobResponse {
			world := &musterv1.UpsertWorldRequest{Spec: gpuWorld("new", 8)}
			q := &musterv1.ForecastJobRequest{Submission: &musterv1.ForecastJobRequest_World{World: world}}
			answer, _ := p.term.sys.ForecastJob(t.Context(), &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Address: address}, q)
			return answer
		}
		p.leader.state = slowState{p.term, 100 * time.Millisecond}
		var script sync.WaitGroup
		var cut atomic.Int32
		for range 100 {
			script.Go(func() {
				if ask("script").GetCut() {
					cut.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		answer := ask("person")
		require.False(t, answer.GetCut())
		require.NotNil(t, answer.GetForecast())
		script.Wait()
		require.Greater(t, cut.Load(), int32(90), "the script's own calls exceed the budget")
	})
}

// slowState is a State whose reads take some time.
type slowState struct {
	State
	delay time.Duration
}

func (s slowState) Read(f func(*fsm.State)) {
	time.Sleep(s.delay)
	s.State.Read(f)
}
