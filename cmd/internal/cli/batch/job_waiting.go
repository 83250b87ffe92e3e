package batch

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file has the reasons and times of a waiting row. As under Slurm, the first line that applies
// counts:
//
//	the job                 its reason                  its start time
//	is held                 JobHeldUser, JobHeldAdmin   its begin time, if any
//	awaits a dependency     Dependency                  its begin time, or else its late start
//	has a begin time        BeginTime                   its begin time
//	is in the queue         see whyPending              its late start
//
// The late start is the leader's forecast for the case that every job uses its whole time limit.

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
	case obstacleOf(r.job) == musterv1.JobSummary_OBSTACLE_DEPENDENCY:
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
	case r.isDeferred():
		return r.begin()
	case r.state == statePending:
		return cmp.Or(r.lateStart, timeOfMs(r.job.StartsByUnixMs))
	}
	return r.start
}

// readLateStarts asks for the forecasts of the waiting rows. It makes no call if there are none, so
// a script that polls a running job costs the leader no forecast. After a failure, the rows keep
// the times of their reservations.
func (q *jobQuery) readLateStarts(ctx context.Context, cluster *client.Cluster, rows []*jobRow) {
	waiting := map[uint64][]*jobRow{}
	for _, r := range rows {
		if r.state == statePending && !r.isDeferred() {
			waiting[r.job.Generation] = append(waiting[r.job.Generation], r)
		}
	}
	if len(waiting) == 0 {
		return
	}
	req := &musterv1.ListJobsRequest{Brief: true, Forecast: true, WithPool: q.withPool}
	if len(waiting) <= idsPerRequest {
		req.Generations = slices.Sorted(maps.Keys(waiting))
	}
	if isUnderstood, _ := cluster.Understands(ctx, req); !isUnderstood {
		return
	}
	listing, _ := cluster.ListJobs(ctx, req)
	for _, job := range listing.GetJobs() {
		for _, r := range waiting[job.Generation] {
			r.lateStart = lateStartOf(job.Forecast)
		}
	}
}

// lateStartOf returns the zero time if the start is unknown. It rounds to a second, since the
// leader converts between its clocks, and a start at a begin time could show as a second early.
func lateStartOf(forecast *musterv1.Forecast) time.Time {
	return timeOfMs(forecast.GetLateUnixMs()).Round(time.Second)
}
