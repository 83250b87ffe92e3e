package workload

import (
	"fmt"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// In this file a user keeps a job back, and a rival of another team uses the host meanwhile. Each
// round has these steps:
//
//  1. The job is held or delayed: at its submission, in the queue, or by a requeue.
//  2. The rival borrows the whole host. The job has a quota, but must neither keep that room nor
//     preempt the rival.
//  3. The user fills the host, queues a later job, and lets the first one go. That must come last.

// The checks of holds and begin times.
const (
	Held       Check = "held"        // no held job starts
	BeginTime  Check = "begin-time"  // no job starts before its begin time
	Turn       Check = "turn"        // a job that was kept back comes after those that wait
	Bystander  Check = "bystander"   // a job that is kept back neither delays nor preempts others
	ArrayLimit Check = "array-limit" // waiting tasks obey a lowered limit
)

// The situations of RunHolds.
const (
	HeldJobRan     Situation = "a job completed after its release"
	DelayedJobRan  Situation = "a job completed after its begin time"
	RequeuedToHold Situation = "a running job was requeued and held"
)

const (
	holdRounds = 4
	// holdPatience is how long the jobs of one step may take on a host that nothing else uses.
	holdPatience = 30 * time.Second
)

// RunHolds needs the hosts of RunGreedy. No other users may act, and only servers may fail.
func RunHolds(cfg Config) {
	admin := cfg.Connect("holds-admin")
	defer admin.Close()
	insist(&cfg, "", admin.Cluster().Set, &musterv1.SetRequest{Changes: []*musterv1.SettingChange{
		{Name: "min-run"}, {Name: "preempt-wait"}, {Name: "reserve-after"},
	}})
	var duels sync.WaitGroup
	for i, host := range cfg.Hosts {
		duels.Go(func() {
			d := &duel{dice: dice{cfg.random(uint64(7001 + i))}, cfg: &cfg, host: host, admin: admin.Cluster()}
			user, rival := d.invite("holder"), d.invite("borrower")
			defer user.Close()
			defer rival.Close()
			d.rival = rival.Cluster()
			noQuota := &musterv1.TeamLimits{Gpus: new(uint32(0))}
			insist(&cfg, host.Name, d.admin.SetTeam, &musterv1.SetTeamRequest{Team: "borrower-" + host.Name, Limits: noQuota})
			for round := 0; round < holdRounds && len(cfg.Record.Violations()) == 0; round++ {
				(&holdRound{duel: d, user: user.Cluster(), id: fmt.Sprintf("%s-%d", host.Name, round)}).play()
			}
			if len(cfg.Record.Violations()) == 0 {
				(&holdRound{duel: d, user: user.Cluster(), id: host.Name}).lowerArrayLimit()
			}
		})
	}
	duels.Wait()
}

// holdRound is one job that is kept back, on the host of a duel.
type holdRound struct {
	*duel
	user *client.Cluster
	id   string
	// isDelayed is true if a begin time keeps the job back, and no hold.
	isDelayed bool
	// kept is the time in which no program of the job may start.
	kept Span
}

func (r *holdRound) name(kind string) string { return kind + "-" + r.id }

var (
	briefly  = Script{Steps: 3, StepTime: time.Second}
	forHours = Script{StepTime: time.Hour}
)

func (r *holdRound) play() {
	r.keepBack()
	r.lendHost()

	r.fillHost("filler")
	later := r.plainWorld(r.name("later"), r.host.Slots, briefly)
	insist(r.cfg, later.World, r.user.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: later})
	r.letGo()
	r.emptyHost("filler")

	job := r.name("kept")
	hasCompleted := r.awaitCompletion(job, Progress)
	check, situation := Held, HeldJobRan
	if r.isDelayed {
		check, situation = BeginTime, DelayedJobRan
	}
	for _, run := range r.runsOf(job) {
		isBeforeRun := func(other Run) bool { return !other.From.After(run.From) }
		switch {
		case run.From.Before(r.kept.From):
		case run.From.Before(r.kept.To):
			r.cfg.Record.Failf(check, run.From, []string{job}, "%v starts %v too early", run, r.kept.To.Sub(run.From))
		case !slices.ContainsFunc(r.runsOf(later.World), isBeforeRun):
			r.cfg.Record.Failf(Turn, run.From, []string{job, later.World}, "%v passes %s, which has waited before it", run, later.World)
		}
	}
	if hasCompleted {
		r.cfg.Record.Reach(situation, job)
	}
}

// keepBack submits a job that fills the host, and holds or delays it in one of three ways.
func (r *holdRound) keepBack() {
	job := r.name("kept")
	deferral := &musterv1.Deferral{Hold: &musterv1.Hold{}}
	request := &musterv1.DeferRequest{Name: job, Change: &musterv1.DeferRequest_Hold{Hold: deferral.Hold}}
	way := r.IntN(5)
	r.isDelayed = way > 0 && r.percent(50)
	if r.isDelayed {
		deferral = &musterv1.Deferral{BeginUnixMs: time.Now().Add(time.Hour).UnixMilli()}
		request.Change = &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: deferral.BeginUnixMs}
	}
	switch way {
	case 0:
		// Its first attempt hangs, so that the requeue finds it running after any outage.
		script := briefly
		script.Trouble, script.Attempts, script.At = Hang, 1, 1
		r.submit(job, script, nil)
		r.awaitStart(job)
		insist(r.cfg, job, r.user.Restart, &musterv1.RestartRequest{World: job, All: true, Requeue: true, Hold: deferral.Hold})
		r.cfg.Record.Reach(RequeuedToHold, job)
	case 1, 2:
		r.submit(job, briefly, deferral)
	default:
		r.fillHost("blocker")
		r.submit(job, briefly, nil)
		insist(r.cfg, job, r.user.Defer, request)
		r.emptyHost("blocker")
	}
	r.kept.From = r.cfg.Record.Began
	if way == 0 {
		r.kept.From = time.Now()
	}
}

// submit submits a world, an array or a job of roles, with one rank for each slot of the host.
func (r *holdRound) submit(name string, script Script, deferral *musterv1.Deferral) {
	part := func(name string, ranks uint32) *musterv1.WorldSpec {
		w := r.plainWorld(name, ranks, script)
		w.Requeue, w.Restart = true, &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL}
		return w
	}
	spec := &musterv1.JobSpec{Job: name, Roles: []*musterv1.RoleSpec{{Name: "first", World: part("", 1)}}}
	switch r.IntN(3) {
	case 0:
		insist(r.cfg, name, r.user.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: part(name, r.host.Slots), Deferral: deferral})
		return
	case 1:
		spec.Array = &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: r.host.Slots - 1}}}
	default:
		spec.Roles = append(spec.Roles, &musterv1.RoleSpec{Name: "second", World: part("", r.host.Slots-1)})
	}
	insist(r.cfg, name, r.user.SubmitJob, &musterv1.SubmitJobRequest{Spec: spec, Deferral: deferral})
}

// letGo releases the job, or moves its begin time to the next seconds.
func (r *holdRound) letGo() {
	job := r.name("kept")
	request := &musterv1.DeferRequest{Name: job, Change: &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}}
	r.kept.To = time.Now()
	if r.isDelayed {
		r.kept.To = time.Now().Add(r.seconds(0, 12)).Truncate(time.Millisecond)
		request.Change = &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: r.kept.To.UnixMilli()}
	}
	insist(r.cfg, job, r.user.Defer, request)
}

// lendHost lets the rival borrow the whole host, and demands that its world runs undisturbed.
func (r *holdRound) lendHost() {
	w := r.plainWorld(r.name("borrower"), r.host.Slots, briefly)
	w.Preemptible = true
	insist(r.cfg, w.World, r.rival.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: w})
	r.awaitCompletion(w.World, Bystander)
	for _, run := range r.runsOf(w.World) {
		if !run.Signaled.IsZero() {
			r.cfg.Record.Failf(Bystander, run.Signaled, []string{w.World, r.name("kept")}, "%v is preempted", run)
		}
	}
}

// lowerArrayLimit lowers the limit of an array to 1 while its tasks wait as worlds.
func (r *holdRound) lowerArrayLimit() {
	array := r.name("limited")
	r.fillHost("stopper")
	insist(r.cfg, array, r.user.SubmitJob, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: array, Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: r.host.Slots - 1}}},
		Roles: []*musterv1.RoleSpec{{Name: taskRole, World: r.plainWorld("", 1, briefly)}},
	}})
	scale := &musterv1.ChangeJobRequest_Scale_{Scale: &musterv1.ChangeJobRequest_Scale{Replicas: 1}}
	insist(r.cfg, array, r.user.ChangeJob, &musterv1.ChangeJobRequest{Job: array, Change: scale})
	r.emptyHost("stopper")
	r.awaitCompletion(array, Progress)
	runs := r.runsOf(array)
	for i, run := range runs {
		if slices.ContainsFunc(runs[:i], func(other Run) bool { return other.Overlaps(run.Span) }) {
			r.cfg.Record.Failf(ArrayLimit, run.From, []string{array}, "%v runs beside another task, although the limit is 1", run)
		}
	}
}

// fillHost lets a world of the user take the whole host until emptyHost.
func (r *holdRound) fillHost(kind string) {
	w := r.plainWorld(r.name(kind), r.host.Slots, forHours)
	insist(r.cfg, w.World, r.user.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: w})
	r.awaitStart(w.World)
}

func (r *holdRound) emptyHost(kind string) {
	insist(r.cfg, r.name(kind), r.user.Stop, &musterv1.StopRequest{Worlds: []string{r.name(kind)}})
}

// awaitStart waits until a job has a program in each slot of the host.
func (r *holdRound) awaitStart(name string) {
	if !r.await(time.Now(), holdPatience, func() bool { return len(r.runsOf(name)) >= int(r.host.Slots) }) {
		r.cfg.Record.Failf(Progress, time.Now(), []string{name}, "%s does not start on an idle host", name)
	}
}

// awaitCompletion waits until a job has completed a program for each slot of the host. Otherwise it
// reports that a check has failed.
func (r *holdRound) awaitCompletion(name string, check Check) bool {
	hasCompleted := r.await(time.Now(), holdPatience, func() bool {
		completed := slices.DeleteFunc(r.runsOf(name), func(run Run) bool { return run.End != Completed })
		return len(completed) >= int(r.host.Slots)
	})
	if !hasCompleted {
		r.cfg.Record.Failf(check, time.Now(), []string{name, r.name("kept")}, "%s does not complete", name)
	}
	return hasCompleted
}
