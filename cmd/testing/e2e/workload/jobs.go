package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// setPrefix begins the names of jobs, and so those of their worlds.
	setPrefix = "set-"
	// livingSets is the number of jobs at once. They must leave room for the worlds of the owners.
	livingSets = 2
	// mostRollouts is the greatest number of replicas after a scale.
	mostRollouts = 3
	// taskRole is the role of an array. Each other job ends with its primaryRole.
	taskRole, primaryRole = "task", "trainer"
)

// submitter is the actor that runs jobs of several roles, and arrays. Every job ends by itself.
type submitter struct {
	*jobHistory
	dice
	cfg    *Config
	pool   *poolHistory // checks their places and runs like those of other worlds
	client *client.Client
}

func newSubmitter(cfg *Config, pool *poolHistory) *submitter {
	return &submitter{
		jobHistory: newJobHistory(cfg.Record), dice: dice{cfg.random(2000)}, cfg: cfg, pool: pool, client: cfg.Connect("submitter"),
	}
}

func (u *submitter) act(ctx context.Context) {
	for waited(ctx, time.Duration(u.between(1000, 3000))*time.Millisecond) {
		all, ok := u.look()
		living := slices.DeleteFunc(slices.Clone(all), jobEnded)
		switch {
		case !ok:
		case len(living) < livingSets && u.percent(30):
			u.submit(living)
		case len(all) > 0 && u.percent(15):
			u.change(drawOne(u.dice, all...))
		case len(living) > 0 && u.percent(5):
			u.requeue(u.sets[drawOne(u.dice, living...).Job])
		}
	}
}

func jobEnded(j *musterv1.JobView) bool {
	return worldEnded(&musterv1.WorldView{Condition: j.Condition})
}

// role draws a role whose worlds have one rank. With 0 steps they run until they are stopped.
func (u *submitter) role(name string, steps uint32, after ...*musterv1.RoleCondition) *musterv1.RoleSpec {
	script := Script{Steps: int(steps), StepTime: time.Second, Quiet: true}
	if u.percent(25) {
		script.Trouble, script.At, script.Attempts = Crash, 1, drawOne[uint32](u.dice, 1, 100)
	}
	world := &musterv1.WorldSpec{
		Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: execOf(u.cfg, script),
		Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(u.grace(u.cfg, 4))},
	}
	if u.percent(60) {
		world.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1}
	}
	return &musterv1.RoleSpec{Name: name, World: world, After: after}
}

// draw draws an array, or a trainer that follows a preparation and has rollouts.
func (u *submitter) draw(name string) *musterv1.JobSpec {
	if u.percent(50) {
		array := &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: u.between(1, 5)}}, AtOnce: u.between(1, 3)}
		return &musterv1.JobSpec{Job: name, Array: array, Roles: []*musterv1.RoleSpec{u.role(taskRole, u.between(1, 2))}}
	}
	trainer := u.role(primaryRole, u.between(2, 6), &musterv1.RoleCondition{Role: "prepare", Until: musterv1.RoleCondition_UNTIL_COMPLETED})
	rollout := u.role("rollout", 0, &musterv1.RoleCondition{Role: primaryRole, Until: musterv1.RoleCondition_UNTIL_LIVE})
	trainer.JobRestarts, rollout.JobRestarts, rollout.Replicas, rollout.MinReplicas = u.between(0, 2), u.between(0, 1), 2, proto.Uint32(1)
	return &musterv1.JobSpec{Job: name, Primary: []string{primaryRole}, Roles: []*musterv1.RoleSpec{u.role("prepare", 1), trainer, rollout}}
}

// constrain may add what interrupts all roles without a failure.
func (u *submitter) constrain(spec *musterv1.JobSpec) {
	preemptible, limited := u.percent(30), u.percent(30)
	for _, role := range spec.Roles {
		if preemptible {
			role.World.Preemptible, role.World.Priority = true, -1
		}
		if limited {
			role.World.TimeLimitNs = int64(3500 * time.Millisecond)
			role.World.RequeueAtLimit = 1
		}
	}
}

// drawOrder may let a job wait for a failure or for its namesakes, and accept requeues. All jobs
// here are namesakes.
func (u *submitter) drawOrder(spec *musterv1.JobSpec) {
	spec.AfterNamesakes = u.percent(20)
	for _, d := range spec.After {
		d.OnlyFailure = !d.AnyEnd && u.percent(30)
	}
	for _, role := range spec.Roles {
		role.World.Requeue = role.World.Restart != nil && u.percent(60)
	}
}

func (u *submitter) submit(living []*musterv1.JobView) {
	spec := u.draw(fmt.Sprint(setPrefix, len(u.sets)+1))
	if len(living) > 0 && u.percent(30) {
		spec.After = []*musterv1.Dependency{{Name: living[0].Job, AnyEnd: u.percent(50)}}
	}
	ctx, cancel := patiently()
	defer cancel()
	u.constrain(spec)
	drawOne(u.dice, spec.Roles...).World.Exec.NoTorchrun = u.percent(30)
	u.drawOrder(spec)
	if spec.Array != nil {
		spec.Roles[0].World.WholeHosts = u.percent(15)
	}
	u.sets[spec.Job] = &set{JobSpec: spec, created: time.Now()}
	u.pool.mu.Lock()
	for _, role := range spec.Roles {
		for number := range max(fsm.TasksOf(spec.Array), mostRollouts) {
			u.pool.jobs[fsm.ReplicaName(spec, role, number)] = job{WorldSpec: role.World, set: spec.Job, role: role.Name, created: time.Now()}
		}
	}
	u.pool.mu.Unlock()
	_, err := u.client.Cluster().SubmitJob(ctx, &musterv1.SubmitJobRequest{Spec: spec})
	u.record.Notef(spec.Job, "is submitted as {%v}; error: %v", spec, err)
	if err == nil {
		u.forecast(ctx, spec)
	}
}

// forecast asks when a job starts, and when another one like it would. The answers enter the
// timeline, so a replay shows whether they are deterministic.
func (u *submitter) forecast(ctx context.Context, spec *musterv1.JobSpec) {
	found, err := u.client.Cluster().FindJob(ctx, &musterv1.FindJobRequest{Name: spec.Job, Forecast: true})
	u.record.Notef(spec.Job, "has the forecast {%v}; error: %v", found.GetJob().GetForecast(), err)
	another := &musterv1.ForecastJobRequest_Job{Job: &musterv1.SubmitJobRequest{Spec: spec, Numbered: true}}
	answer, err := u.client.Cluster().ForecastJob(ctx, &musterv1.ForecastJobRequest{Submission: another, Advise: true})
	u.record.Notef(spec.Job, "would have the forecast {%v} if it were submitted again; error: %v", answer, err)
}

// change stops, scales or retries a job. The cluster may refuse it.
func (u *submitter) change(j *musterv1.JobView) {
	q, c := &musterv1.ChangeJobRequest{Job: j.Job}, change{Span: Span{From: time.Now()}, subject: j.Job}
	switch {
	case u.percent(25):
		c.wish, q.Change = toStop, &musterv1.ChangeJobRequest_Stop_{Stop: &musterv1.ChangeJobRequest_Stop{}}
	case j.IsArray:
		c.wish, q.Change = toRunAgain, &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
	default:
		scale := &musterv1.ChangeJobRequest_Scale{Role: "rollout", Replicas: u.between(1, mostRollouts)}
		c.wish, q.Change = toScale, &musterv1.ChangeJobRequest_Scale_{Scale: scale}
	}
	ctx, cancel := patiently()
	defer cancel()
	answer, err := u.client.Cluster().ChangeJob(ctx, q)
	u.pool.noteChange(c, err)
	u.record.Notef(j.Job, "gets the request {%v}: {%v}; error: %v", q, answer, err)
	if q.GetRetry() != nil && (answer.GetAffected() > 0 || client.OutcomeUnknown(err)) {
		u.sets[j.Job].retries++
	}
}

// requeue requeues a job. The cluster may refuse it.
func (u *submitter) requeue(s *set) {
	c := change{Span: Span{From: time.Now()}, subject: s.Job, wish: toRestart}
	ctx, cancel := patiently()
	defer cancel()
	answer, err := u.client.Cluster().Restart(ctx, &musterv1.RestartRequest{World: s.Job, All: true, Requeue: true})
	u.pool.noteChange(c, err)
	u.record.Notef(s.Job, "is asked to requeue: {%v}; error: %v", answer, err)
}

// look reads the jobs, then the living worlds, and then the tasks of arrays that have changed.
func (u *submitter) look() (all []*musterv1.JobView, ok bool) {
	ctx, cancel := patiently()
	defer cancel()
	cluster := u.client.Cluster()
	jobs, err := cluster.Jobs(ctx, &musterv1.JobsRequest{IncludeEnded: true})
	if err != nil {
		return nil, false
	}
	living, err := cluster.View(ctx, &musterv1.ViewRequest{NameContains: setPrefix, OmitProcs: true})
	if err != nil {
		return nil, false
	}
	for _, j := range jobs.Jobs {
		if proto.Equal(j, u.sets[j.Job].last) {
			continue
		}
		var tasks *musterv1.TasksResponse
		if j.IsArray {
			if tasks, err = cluster.Tasks(ctx, &musterv1.TasksRequest{Job: j.Job}); err != nil {
				return nil, false
			}
		}
		u.see(j, tasks.GetTasks(), living.Worlds)
	}
	return jobs.Jobs, true
}

func (u *submitter) settle(ctx context.Context) {
	var living []*musterv1.JobView
	for goesOn := true; goesOn; goesOn = waited(ctx, settlePause) {
		if all, ok := u.look(); ok {
			if living = slices.DeleteFunc(all, jobEnded); len(living) == 0 {
				return
			}
		}
	}
	for _, j := range living {
		u.record.Failf(Progress, time.Now(), []string{j.Job}, "job %s has not ended: {%v}", j.Job, j)
	}
}

func (u *submitter) check() {
	_ = u.client.Close()
	u.checkRuns(u.record.Runs())
	u.checkRestarts(u.record.Runs())
}
