package system

import (
	"sync"
	"sync/atomic"
	"time"

	"muster/system/clock"
	"muster/system/webhook"
)

// Stats are counters for metrics. They start at zero with the process and grow only while this
// node leads, so the cluster's total is the sum over all nodes.
type Stats struct {
	// Expired is the number of expired members.
	Expired uint64
	// Held is the number of expiries that the mass-expiry brake has held back, each counted once.
	Held uint64
	// Uncharged is the real time that was not added to cluster time: see package clock.
	Uncharged time.Duration
	// Uploads is the number of state files that are being received or restored now.
	Uploads int
	// Notified is the number of events that receivers have accepted.
	Notified uint64
	// FailedPosts is the number of posts of events that they have not accepted.
	FailedPosts uint64
	// Plans is the number of passes of the scheduler, and PlanTime how long they took together.
	Plans    uint64
	PlanTime time.Duration
	// Placed counts the worlds that have got hosts, and Preempted the victims that were chosen.
	Placed, Preempted uint64
	// RefusedPlans is the number of decisions that the state has refused, since it had changed.
	RefusedPlans uint64
	// Forecasts is the number of forecasts of the queue. ForecastTime is how long they took together
	// with those for jobs that were not submitted.
	Forecasts    uint64
	ForecastTime time.Duration
	// ScoredForecasts counts the jobs whose first forecast was compared with their real start, and
	// NearForecasts those for which it was within a factor of two, or ten minutes.
	ScoredForecasts, NearForecasts uint64
}

// Stats returns the counters of this node.
func (s *System) Stats() Stats {
	scored, near := s.counts.forecastScore.totals()
	return Stats{Expired: s.counts.expired.Load(), Held: s.counts.held.Load(), Uncharged: s.counts.uncharged(), Uploads: int(s.uploads.Load()),
		Notified: s.counts.notified.Events.Load(), FailedPosts: s.counts.notified.Failures.Load(),
		Plans: s.counts.plans.Load(), PlanTime: time.Duration(s.counts.planNs.Load()), Placed: s.counts.placed.Load(),
		Preempted: s.counts.preempted.Load(), RefusedPlans: s.counts.refusedPlans.Load(),
		Forecasts: s.counts.forecasts.Load(), ForecastTime: s.counts.forecastBudget.total(), ScoredForecasts: scored, NearForecasts: near}
}

// counts are kept across terms.
type counts struct {
	expired, held atomic.Uint64
	notified      webhook.Counts

	plans, placed, preempted, refusedPlans atomic.Uint64
	planNs                                 atomic.Int64

	forecasts      atomic.Uint64
	forecastBudget cpuBudget
	forecastScore  forecastScore

	mu      sync.Mutex
	earlier time.Duration // uncharged time of ended terms
	clock   *clock.Clock  // of the current term; nil without one
}

func (c *counts) begin(now *clock.Clock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock = now
}

func (c *counts) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.earlier += c.clock.Uncharged()
	c.clock = nil
}

func (c *counts) uncharged() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clock == nil {
		return c.earlier
	}
	return c.earlier + c.clock.Uncharged()
}
