package batch

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file has the reasons and times of a waiting row. As under Slurm, the first line that applies
// counts:
//
//	the job                 its reason                  its start time
//	is held                 JobHeldUser, JobHeldAdmin   its begin time, if any
//	awaits a dependency     Dependency                  its late start, or else its begin time
//	has a begin time        BeginTime                   its late start, or else its begin time
//	is in the queue         see whyPending              its late start, at most that of its reservation
//
// The late start is the leader's forecast for the case that every job uses its whole time limit.
// A row of several elements shows the first of their starts.

func (r *jobRow) isHeld() bool     { return r.deferral.GetHold() != nil }
func (r *jobRow) begin() time.Time { return timeOfMs(r.deferral.GetBeginUnixMs()) }

var deferralReasons = map[musterv1.JobSummary_Obstacle]string{
	musterv1.JobSummary_OBSTACLE_HELD_BY_USER:  "JobHeldUser",
	musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN: "JobHeldAdmin",
	musterv1.JobSummary_OBSTACLE_BEGIN_TIME:    reasonBeginTime,
}

// holdReason returns "" for a row that is not held.
func (r *jobRow) holdReason() string {
	if !r.isHeld() {
		return ""
	}
	return deferralReasons[fsm.ObstacleOf(r.deferral)]
}

// deferralReason returns "" unless a hold or the begin time is the reason of a waiting row.
func (r *jobRow) deferralReason() string {
	switch {
	case r.job.Redacted: // its summary has only the kind of reason
		return deferralReasons[r.job.Obstacle]
	case r.job.Obstacle == musterv1.JobSummary_OBSTACLE_DEPENDENCY:
		return r.holdReason()
	}
	return deferralReasons[fsm.ObstacleOf(r.deferral)]
}

// isDeferred reports whether a waiting row is held, or has a begin time.
func (r *jobRow) isDeferred() bool {
	return r.state == statePending && (r.isHeld() || !r.begin().IsZero())
}

// eligible returns when the job may start at the earliest. That is unknown during a hold.
func (r *jobRow) eligible() time.Time {
	if r.isDeferred() {
		return r.begin()
	}
	return r.submitted()
}

func (r *jobRow) expectedStart() time.Time {
	switch {
	case r.state != statePending:
		return r.start
	case r.isDeferred():
		return cmp.Or(r.lateStart, r.begin())
	case r.hasAllWaitingParts():
		return earlierStart(timeOfMs(r.job.StartsByUnixMs), r.lateStart)
	}
	return r.lateStart
}

// hasAllWaitingParts reports whether the next start of the job is that of a waiting row.
func (r *jobRow) hasAllWaitingParts() bool {
	return r.indexes == nil || len(r.indexes) >= int(r.job.Parts.GetWaiting())
}

// readLateStarts asks for the forecasts of the waiting rows. It makes no call if there are none, so
// a script that polls a running job costs the leader no forecast. After a failure, whole jobs keep
// the times of their reservations.
func (q *jobQuery) readLateStarts(ctx context.Context, cluster *client.Cluster, rows []*jobRow) {
	jobs := map[uint64]*jobRow{}
	var tasks []*jobRow
	for _, r := range rows {
		if r.state != statePending || r.isHeld() {
			continue
		}
		if r.hasAllWaitingParts() {
			jobs[r.job.Generation] = r
		}
		if !r.hasAllWaitingParts() || (q.unfoldsArrays && len(r.indexes) > 1) {
			tasks = append(tasks, r)
		}
	}
	readStartsOfTasks(ctx, cluster, tasks[:min(len(tasks), maxRowsOfTasks)])
	if len(jobs) == 0 {
		return
	}
	req := &musterv1.ListJobsRequest{Brief: true, Forecast: true, WithPool: q.withPool}
	if len(jobs) <= idsPerRequest {
		req.Generations = slices.Sorted(maps.Keys(jobs))
	}
	listing, _ := cluster.ListJobs(ctx, req)
	for _, job := range listing.GetJobs() {
		if r := jobs[job.Generation]; r != nil {
			r.lateStart = r.lateStartBy(job.Forecast)
		}
	}
}

// A command asks for the starts of at most so many single tasks, in at most so many rows.
const (
	maxTasksWithStart = 1000
	maxRowsOfTasks    = 100
)

// readStartsOfTasks finds the starts of the first elements of some rows. One call covers those that
// are in the queue. Of the others, it asks only for the first of each row.
func readStartsOfTasks(ctx context.Context, cluster *client.Cluster, rows []*jobRow) {
	if len(rows) == 0 {
		return
	}
	firstOf := func(r *jobRow) []uint32 { return r.indexes[:min(len(r.indexes), maxTasksWithStart/len(rows))] }
	req := &musterv1.QueueRequest{Forecast: true}
	for _, r := range rows {
		for _, index := range firstOf(r) {
			req.Worlds = append(req.Worlds, taskName(r.job, index))
		}
	}
	queue, _ := cluster.Queue(ctx, req)
	queued := map[string]*musterv1.QueuedWorld{}
	for _, w := range queue.GetWorlds() {
		queued[w.World] = w
	}
	hasForecasts := queue.GetForecastStatus() != nil
	_ = concurrently(len(rows), func(i int) error { // a task without a start shows N/A
		r := rows[i]
		r.taskStarts = map[uint32]time.Time{}
		for _, index := range firstOf(r) {
			name := taskName(r.job, index)
			if w := queued[name]; w != nil {
				r.setTaskStart(index, earlierStart(timeOfMs(w.StartsByUnixMs), r.lateStartBy(w.Forecast)))
			} else if index == r.indexes[0] && hasForecasts {
				explained, _ := cluster.Explain(ctx, &musterv1.ExplainRequest{World: name, Forecast: true})
				r.setTaskStart(index, r.lateStartBy(explained.GetForecast()))
			}
		}
		return nil
	})
}

// setTaskStart notes the start of an element, which may be unknown. The row has the earliest.
func (r *jobRow) setTaskStart(index uint32, start time.Time) {
	r.taskStarts[index] = start
	r.lateStart = earlierStart(r.lateStart, start)
}

// earlierStart returns the earlier of two starts, each of which may be unknown.
func earlierStart(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// lateStartBy is lateStartOf for a row. It is also zero if the row starts at its begin time.
func (r *jobRow) lateStartBy(forecast *musterv1.Forecast) time.Time {
	return lateStartOf(render.WithBegin(forecast, r.deferral.GetBeginUnixMs()))
}

// lateStartOf returns the zero time if the start is unknown. It rounds to a second, since the
// leader converts between its clocks, and a start at a begin time could show as a second early.
func lateStartOf(forecast *musterv1.Forecast) time.Time {
	return timeOfMs(forecast.GetLateUnixMs()).Round(time.Second)
}
