package forecasttest

import (
	"time"

	"muster/fsm"
	"muster/system/internal/forecast"
	"muster/system/scheduler"
)

// Waits returns the expected and the late wait of a waiting world, from the time of the scheduler's
// latest plan. An unknown wait is as long as a forecast looks ahead.
func Waits(s *fsm.State, plan *scheduler.Result, world string) (expected, late time.Duration, _ error) {
	f, err := forecast.Run(forecast.Take(s, plan.NowNs).After(plan), nil)
	if err != nil {
		return 0, 0, err
	}
	waitFor := func(atNs int64) time.Duration {
		if atNs == 0 {
			return forecast.Horizon
		}
		return time.Duration(atNs - f.NowNs)
	}
	start := f.StartOfPart(world)
	return waitFor(start.ExpectedNs), waitFor(start.LateNs), nil
}

// IsNear reports whether the leader would count a predicted wait as right. Both waits count only as
// far as a forecast looks ahead.
func IsNear(predicted, actual time.Duration) bool {
	return forecast.IsNear(min(predicted, forecast.Horizon), min(actual, forecast.Horizon))
}
