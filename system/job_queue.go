package system

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

// ExplainJobs adds the scheduler's reasons and start times to waiting jobs. Their keys are the
// generations of their worlds in the queue. Jobs that no plan has keep the reason of the state.
func (s *System) ExplainJobs(ctx context.Context, queued map[uint64]*musterv1.JobSummary) {
	l, err := s.admitted()
	if err != nil || len(queued) == 0 {
		return
	}
	plan, _ := l.currentPlan(ctx) // an older plan is better than none
	nowNs, wallMs := l.clock.NowNs(), l.wallMs()
	for i, waiting := range plan.Queue {
		if job := queued[waiting.Record().Generation]; job != nil {
			view := plan.View(i, nowNs, wallMs)
			job.Reason, job.StartsByUnixMs = view.Why, view.StartsByUnixMs
		}
	}
}
