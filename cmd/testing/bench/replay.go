package main

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

const (
	hostsPerRack, racksPerZone = 16, 16
	// loadTakes is how long a preempted job needs to get back to its checkpoint.
	loadTakes = 2 * time.Minute
	// stepTakes is how long a job that saves early needs to end its step and its save.
	stepTakes = time.Minute
	stopTakes = 10 * time.Second
)

// policy is a way to run a trace.
type policy struct {
	name string
	// inOrder submits a job only when all earlier ones have started, and sets no limits of teams.
	inOrder bool
	// awaitsSaves gives preempt-wait its default instead of 0.
	awaitsSaves bool
	// savesEarly lets jobs follow the manual: they also save after their first step, and when they
	// learn of their preemption.
	savesEarly bool
	// forecastEvery, unless it is 0, forecasts one in so many of the jobs that have to wait.
	forecastEvery int
}

var policies = []policy{
	{name: "IN ORDER", inOrder: true},
	{name: "NO WAIT"},
	{name: "WAIT", awaitsSaves: true},
	{name: "WAIT, SAVE EARLY", awaitsSaves: true, savesEarly: true},
}

// gpuTime sums up the GPUs in use over some time, in hours.
type gpuTime struct{ used, hours float64 }

// replayed is what a policy has made of a trace.
type replayed struct {
	// waiting is the time in which a job has waited, and arriving its part until the last arrival.
	waiting, arriving gpuTime
	idle              idleShares // GPU hours of waiting
	took              time.Duration
	waits             []time.Duration // of each job, over all its attempts
	preemptions       int
	lost, loading     float64 // GPU hours of victims: since their last saves, and to load those
	completed         int     // the others have reached their limits
	forecasts         forecasts
	*fsmtest.Audit
}

// running is a job during a replay.
type running struct {
	job
	index int
	// attempt changes when the job starts or stops, which cancels what it had planned.
	attempt int
	saved   time.Duration // of its work
	// Times of the clock: since when it waits or computes, and of its last save or start.
	waitsNs, savedNs int64
}

// replay runs a trace through the real state machine and scheduler.
type replay struct {
	policy
	replayed
	pool             *fsmtest.Pool
	jobs             map[string]*running
	line             []*running // with inOrder: those that have not started
	waitingJobs      int
	demand           demand // as of the last plan
	size, gpus       int    // of the pool, and in use
	ended            int
	countedNs, endNs int64 // endNs is the last arrival
	changedNs        int64 // when a job last arrived, started or stopped
}

// addHosts adds hosts in racks and zones. Half of the zones have another model of GPU.
func addHosts(p *fsmtest.Pool, hosts int) {
	for i := range hosts {
		offer, rack := fsmtest.GPUHost(gpusPerHost, gpusPerHost), i/hostsPerRack
		offer.MilliCpus, offer.MemoryBytes = 128_000, 1<<40
		p.AddHost(fmt.Sprint("host-", i), offer, &musterv1.Label{Key: "model", Value: fmt.Sprint(rack / racksPerZone % 2)},
			&musterv1.Label{Key: "rack", Value: fmt.Sprint(rack)}, &musterv1.Label{Key: "zone", Value: fmt.Sprint(rack / racksPerZone)})
	}
}

func (a assumed) setTeams(p *fsmtest.Pool, hosts int) {
	for team := range a.teams {
		quota := uint32(a.share(team) * float64(hosts*gpusPerHost))
		p.SetTeam(teamName(team), &musterv1.TeamLimits{Gpus: &quota, Weight: uint32(a.teams - team)})
	}
}

func (j job) spec() *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: j.name, Shape: &musterv1.Shape{Dims: []uint32{uint32(j.gpus)}}, ProcsPerHost: uint32(min(j.gpus, gpusPerHost)),
		Exec: &musterv1.Exec{Program: "train"}, Resources: &musterv1.Resources{Gpus: proto.Uint32(1)},
		TimeLimitNs: int64(j.limit), Preemptible: j.preemptible,
	}
}

func (how policy) replay(ctx context.Context, trace []job, hosts int, a assumed) (replayed, error) {
	settings := fsm.DefaultSettings()
	if settings.Topology = "zone,rack"; !how.awaitsSaves {
		settings.PreemptWaitNs = 0
	}
	settings.MaxGraceNs = &settings.Timeouts.ProcTimeoutNs // the least that cuts no grace
	settings.EndedWorlds = 0                               // to keep them would only slow the replay down
	p := fsmtest.NewPool(settings)
	r := &replay{policy: how, pool: p, size: hosts * gpusPerHost, jobs: map[string]*running{}}
	if addHosts(p, hosts); !how.inOrder {
		a.setTeams(p, hosts)
	}
	p.StopTakes, p.OnStart, p.OnStop, p.OnPlan = stopTakes, r.started, r.stopped, r.planned
	if how.forecastEvery == 0 {
		r.Audit = fsmtest.NewAudit(p)
	}
	r.forecasts = newForecasts(how.forecastEvery)
	startNs := p.ClockNs
	r.waits, r.endNs = make([]time.Duration, len(trace)), startNs+int64(trace[len(trace)-1].arrives)
	for i := 0; r.ended < len(trace); i++ {
		switch {
		case ctx.Err() != nil:
			return replayed{}, ctx.Err()
		case r.forecasts.err != nil:
			return replayed{}, r.forecasts.err
		case i < len(trace):
			p.Run(time.Duration(startNs + int64(trace[i].arrives) - p.ClockNs))
			r.arrive(&running{job: trace[i], index: i, waitsNs: p.ClockNs})
		case r.gpus == 0 && p.ClockNs-r.changedNs > int64(longestJob):
			return replayed{}, fmt.Errorf("%s: %d jobs wait in an idle pool", how.name, r.waitingJobs)
		default:
			p.Run(time.Hour)
		}
	}
	r.took = time.Duration(r.changedNs - startNs)
	return r.replayed, nil
}

// count notes that the GPUs in use and the waiting jobs change.
func (r *replay) count(gpus, waitingJobs int) {
	r.addTime()
	r.changedNs = r.pool.ClockNs
	r.gpus += gpus
	r.waitingJobs += waitingJobs
}

// addTime adds the time since its last call to the sums.
func (r *replay) addTime() {
	if hours := time.Duration(r.pool.ClockNs - r.countedNs).Hours(); r.waitingJobs > 0 {
		r.waiting = gpuTime{r.waiting.used + hours*float64(r.gpus), r.waiting.hours + hours}
		for cause, gpus := range r.demand.divide(r.size - r.gpus) {
			r.idle[cause] += hours * gpus
		}
		if r.countedNs < r.endNs {
			r.arriving = r.waiting
		}
	}
	r.countedNs = r.pool.ClockNs
}

func (r *replay) arrive(j *running) {
	r.count(0, +1)
	if r.jobs[j.name] = j; r.inOrder {
		if r.line = append(r.line, j); len(r.line) > 1 {
			return
		}
	}
	r.pool.Create(j.team, j.user, j.spec())
	r.forecasts.submitted(r.pool, j.job)
}

// after registers what a job does after some time, unless it has stopped by then.
func (r *replay) after(j *running, d time.Duration, do func()) {
	attempt := j.attempt
	r.pool.After(d, func() {
		if j.attempt == attempt {
			do()
		}
	})
}

func (r *replay) started(world string) {
	j, p := r.jobs[world], r.pool
	r.count(j.gpus, -1)
	r.forecasts.started(j.job, p.ClockNs)
	r.waits[j.index] += time.Duration(p.ClockNs - j.waitsNs)
	loads := time.Duration(0)
	if j.saved > 0 {
		loads = loadTakes
	}
	j.attempt, j.savedNs, r.loading = j.attempt+1, p.ClockNs+int64(loads), r.loading+float64(j.gpus)*loads.Hours()
	r.after(j, loads+j.work-j.saved, func() {
		r.count(-j.gpus, 0)
		j.attempt, r.ended, r.completed = j.attempt+1, r.ended+1, r.completed+1
		p.Exit(world, 0)
	})
	var save func()
	save = func() {
		r.after(j, j.savesEvery, save)
		r.save(j)
	}
	if j.preemptible && !r.inOrder { // the saves of the others change nothing
		r.after(j, loads+j.savesEvery, save)
		if r.savesEarly && j.saved == 0 {
			r.after(j, stepTakes, func() { r.save(j) })
		}
	}
	if !r.inOrder {
		return
	}
	if r.line = r.line[1:]; len(r.line) > 0 {
		next := r.line[0]
		p.After(0, func() { p.Create(next.team, next.user, next.spec()) })
	}
}

func (r *replay) save(j *running) {
	if nowNs := r.pool.ClockNs; nowNs > j.savedNs {
		j.saved, j.savedNs = j.saved+time.Duration(nowNs-j.savedNs), nowNs
		r.pool.Save(j.name)
	}
}

// planned notes why jobs wait, and lets the victims of a plan save early.
func (r *replay) planned(result *scheduler.Result, _ time.Duration) {
	r.addTime()
	r.demand = r.demandOf(result)
	for _, c := range result.Commands {
		for _, generation := range c.GetPreempt().GetVictims() {
			if w, _ := r.pool.State.PoolWorld(generation); r.savesEarly && r.pool.Runs(w.Record.World) {
				j := r.jobs[w.Record.World]
				r.after(j, stepTakes, func() { r.save(j) })
			}
		}
	}
}

// stopped counts the GPUs of a job as idle from the signal on.
func (r *replay) stopped(world string) {
	j, nowNs := r.jobs[world], r.pool.ClockNs
	if j.attempt++; r.pool.World(world).Record.End != nil {
		r.count(-j.gpus, 0)
		r.ended++
		return
	}
	r.count(-j.gpus, +1)
	j.waitsNs, r.preemptions = nowNs, r.preemptions+1
	r.lost += float64(j.gpus) * time.Duration(max(nowNs-j.savedNs, 0)).Hours()
}
