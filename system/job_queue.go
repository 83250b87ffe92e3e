package system

import (
	"context"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// ExplainJobs adds the scheduler's reasons, obstacles and start times to waiting jobs. Their keys
// are the generations of their worlds in the queue. Jobs that no plan has stay as they are, and
// so do the remaining jobs once ctx has ended.
func (s *System) ExplainJobs(ctx context.Context, queued map[uint64]*musterv1.JobSummary) {
	s.annotateJobs(ctx, queued, (*scheduler.Result).Why)
}

// ClassifyJobs is ExplainJobs without the reasons, whose texts may each take a search.
func (s *System) ClassifyJobs(ctx context.Context, queued map[uint64]*musterv1.JobSummary) {
	s.annotateJobs(ctx, queued, func(*scheduler.Result, int) string { return "" })
}

// annotateJobs is ExplainJobs with a function that words the reason at an index of the queue.
func (s *System) annotateJobs(
	ctx context.Context, queued map[uint64]*musterv1.JobSummary, why func(*scheduler.Result, int) string,
) {
	l, err := s.admitted()
	if err != nil || len(queued) == 0 {
		return
	}
	plan, _ := l.currentPlan(ctx) // an older plan is better than none
	nowNs, wallMs := l.clock.NowNs(), l.wallMs()
	index := l.indexQueue(plan)
	for generation, job := range queued {
		if ctx.Err() != nil {
			return
		}
		i, isQueued := index.worlds[generation]
		if !isQueued {
			continue
		}
		job.Reason = why(plan, i)
		if plan.AwaitsTurn(i) {
			job.Obstacle = musterv1.JobSummary_OBSTACLE_TURN
		}
		if startsByNs, _ := plan.Queue[i].Reservation(); startsByNs != 0 {
			job.StartsByUnixMs = wallMs + time.Duration(max(startsByNs-nowNs, 0)).Milliseconds()
		}
	}
}

// cannotRun begins a note on a job that no host could ever run.
const cannotRun = "cannot run on the present hosts: "

// WhyJobCannotRun returns a note if no host could run a role or world that is not in the queue yet
// (fsm.State.UnstartedRoles). The note is empty otherwise, and unless this node leads.
func (s *System) WhyJobCannotRun(name string, generation uint64) string {
	l, err := s.admitted()
	if err != nil {
		return ""
	}
	var roles []fsm.FutureRole
	l.state.Read(func(st *fsm.State) { roles = st.UnstartedRoles(name, generation) })
	if len(roles) == 0 {
		return ""
	}
	return whyRolesCannotRun(l.planner.latest(), roles) // only its hosts matter, so any plan will do
}

// whyRolesCannotRun returns a note on the first role that no host of a plan could run, or "".
func whyRolesCannotRun(plan *scheduler.Result, roles []fsm.FutureRole) string {
	for _, role := range roles {
		why := plan.WhyRoleCannotRun(role)
		if why == "" {
			continue
		}
		if role.Name != "" {
			why = "role " + role.Name + ": " + why
		}
		return cannotRun + why
	}
	return ""
}
