package scheduler_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A plannedJob is drawn once, and then runs in two pools.
type plannedJob struct {
	request
	takes time.Duration
	// arrives is the step at which it joins the queue. A job beyond the last step never does.
	arrives int
	// submitted is an earlier step if the job may be deferred until it arrives.
	submitted    int
	hasBeginTime bool
}

const plannedSteps = 60

// The two pools differ only in the deferred jobs. One gets them early, with a hold or a begin time.
// The other one gets each of them when it would be released, if ever. Equal histories mean that a
// deferred job affects none of the six promises, and that its wait earns it nothing.
func TestPlan_DeferredJobsChangeNothingForOthers(t *testing.T) {
	var all []string
	t.Cleanup(func() {
		for _, event := range []string{"was preempted", "reached its limit", "completed"} {
			require.Contains(t, strings.Join(all, "\n"), event)
		}
	})
	eachPool(t, func(t *testing.T, p *random) {
		jobs := p.planJobs()
		plain := p.historyOf(jobs, false)
		require.Equal(t, plain, p.historyOf(jobs, true))
		all = append(all, plain...)
	})
}

// planJobs draws a job for each step, and some more that never arrive.
func (p *random) planJobs() (jobs []plannedJob) {
	for step := range plannedSteps + 10 {
		ranks, teamName := 1<<p.IntN(3), teams[p.IntN(1+p.IntN(3))]
		job := plannedJob{takes: p.minutes(90), arrives: step, submitted: step, hasBeginTime: p.IntN(2) == 0}
		job.request = newRequest(fmt.Sprint("w", step), ranks, gpus(1), perHost(ranks), user(teamName, fmt.Sprint(teamName, p.IntN(2))),
			priority(-p.IntN(2)), p.sometimes(2, preemptible), p.sometimes(2, limit(p.minutes(60))))
		if step >= plannedSteps || p.IntN(3) == 0 {
			job.submitted = p.IntN(min(step+1, plannedSteps))
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// historyOf runs some jobs in a new pool, and returns when each of them has started and stopped.
func (p *random) historyOf(jobs []plannedJob, defers bool) (history []string) {
	p.even(promoteAfter(time.Hour))
	for _, name := range teams {
		p.SetTeam(name, &musterv1.TeamLimits{Gpus: proto.Uint32(5), MaxGpusPerUser: proto.Uint32(6)})
	}
	note := func(world, event string) {
		history = append(history, fmt.Sprintf("%020d: %s %s", p.ClockNs, world, event))
	}
	latestStartNs := map[string]int64{}
	p.OnStart = func(world string) {
		note(world, "started on "+p.places(world))
		startNs := p.ClockNs
		latestStartNs[world] = startNs
		job := jobs[slices.IndexFunc(jobs, func(job plannedJob) bool { return job.World == world })]
		p.After(job.takes, func() {
			if p.Runs(world) && latestStartNs[world] == startNs {
				note(world, "completed")
				p.Exit(world, 0)
			}
		})
	}
	p.OnStop = func(world string) {
		if p.World(world).Record.FirstCause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT {
			note(world, "reached its limit")
		} else {
			note(world, "was preempted")
		}
	}

	// The odd millisecond keeps other events away from the steps, so that their order is fixed.
	const stepTakes = 4*time.Minute + time.Millisecond
	for step := range plannedSteps {
		p.Manual = true
		for _, job := range jobs {
			isDeferred := defers && job.submitted < job.arrives
			switch {
			case isDeferred && step == job.submitted && job.arrives >= plannedSteps:
				p.submitDeferred(job, 2*day)
			case isDeferred && step == job.submitted:
				p.submitDeferred(job, time.Duration(job.arrives-step)*stepTakes)
			case isDeferred && step == job.arrives: // for a begin time, this is only a tick
				p.deferJob(job, &musterv1.DeferRequest{Change: &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}})
			case step == job.arrives:
				p.Create(job.team, job.user, job.WorldSpec)
			}
		}
		p.Manual = false
		p.Settle()
		p.Run(stepTakes)
	}
	p.Run(day)
	slices.Sort(history)
	return history
}

// submitDeferred creates a job with a hold, or with a begin time that comes after a delay.
func (p *pool) submitDeferred(job plannedJob, delay time.Duration) {
	p.Create(job.team, job.user, job.WorldSpec)
	q := &musterv1.DeferRequest{Change: &musterv1.DeferRequest_Hold{Hold: &musterv1.Hold{}}}
	if job.hasBeginTime {
		q.Change = &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: p.State.WallMs() + delay.Milliseconds()}
	}
	p.deferJob(job, q)
}

func (p *pool) deferJob(job plannedJob, q *musterv1.DeferRequest) {
	q.Meta, q.Name = p.Meta(), job.World
	p.Do(&musterv1.Command{Body: &musterv1.Command_Defer{Defer: q}})
}
