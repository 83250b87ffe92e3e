package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestJobChecks(t *testing.T) {
	const completed = musterv1.Status_STATUS_COMPLETED
	earlier, later := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	task := func(generation uint64, at time.Time, end End) Run {
		return Run{Span: Span{at, at}, Job: "set-1", World: "set-1-0", Generation: generation, End: end}
	}
	left := []*musterv1.WorldView{{World: "set-1-0", Replica: &musterv1.Replica{Job: "set-1"}, Condition: &musterv1.Condition{}}}
	for name, c := range map[string]struct {
		runs    []Run
		retries int
		living  []*musterv1.WorldView
		want    []Check
	}{
		"a task runs once":     {runs: []Run{task(2, earlier, Completed)}},
		"it is retried":        {runs: []Run{task(2, earlier, Crashed), task(3, earlier, Completed)}, retries: 1},
		"it runs twice":        {runs: []Run{task(2, earlier, Crashed), task(3, earlier, Completed)}, want: []Check{Once}},
		"a retry repeats it":   {runs: []Run{task(2, earlier, Completed), task(3, later, Completed)}, retries: 1, want: []Check{Once}},
		"it is lost":           {want: []Check{Outcome}},
		"its world stays back": {runs: []Run{task(2, earlier, Completed)}, living: left, want: []Check{Leftovers}},
	} {
		h := newJobHistory(NewRecord())
		h.sets["set-1"] = &set{retries: c.retries, JobSpec: &musterv1.JobSpec{
			Job: "set-1", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{}}}, Roles: []*musterv1.RoleSpec{{Name: "task"}},
		}}
		view := &musterv1.JobView{
			Job: "set-1", IsArray: true, Condition: &musterv1.Condition{Status: completed}, Roles: []*musterv1.RoleView{{Replicas: 1, Completed: 1}},
		}
		h.see(view, []*musterv1.TasksResponse_Task{{Status: completed}}, c.living)
		h.checkRuns(c.runs)
		var got []Check
		for _, v := range h.record.Violations() {
			got = append(got, v.Check)
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestJobChecks_OnlyARoleWithoutRestartsExcusesAnEndOverAHost(t *testing.T) {
	const host, program = musterv1.Cause_FAULT_HOST, musterv1.Cause_FAULT_UNSPECIFIED
	policy := &musterv1.RestartPolicy{MaxRestarts: 1}
	for name, c := range map[string]struct {
		fault              musterv1.Cause_Fault
		trainerPolicy      *musterv1.RestartPolicy
		failedTrainers     uint32
		rolloutJobRestarts uint32
		isExcused          bool
	}{
		"the trainer must not run again": {fault: host, failedTrainers: 1, isExcused: true},
		"it may run again":               {fault: host, failedTrainers: 1, trainerPolicy: policy},
		"it has not failed":              {fault: host},
		"the rollout restarts the job":   {fault: host, failedTrainers: 1, rolloutJobRestarts: 1},
		"the cause is no host":           {fault: program, failedTrainers: 1},
	} {
		trainer := &musterv1.RoleSpec{World: &musterv1.WorldSpec{Restart: c.trainerPolicy}}
		rollout := &musterv1.RoleSpec{World: &musterv1.WorldSpec{Restart: policy}, JobRestarts: c.rolloutJobRestarts}
		s := &set{
			JobSpec: &musterv1.JobSpec{Roles: []*musterv1.RoleSpec{trainer, rollout}},
			last: &musterv1.JobView{
				FirstCause: &musterv1.Cause{Fault: c.fault},
				Roles:      []*musterv1.RoleView{{Failed: c.failedTrainers}, {}},
			},
		}
		require.Equal(t, c.isExcused, s.blamesHostForOtherRole(rollout), name)
	}
}
