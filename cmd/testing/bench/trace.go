package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

const (
	gpusPerHost = 8
	mostGPUs    = 4096 // of a job
	mostHosts   = 100_000
	year        = 365 * 24 * time.Hour
	// longestJob bounds the work of a job. Longer trainings are chains of jobs.
	longestJob = 24 * time.Hour
)

// sizes has the share of the jobs of each size, in percent.
var sizes = []struct {
	gpus    int
	percent float64
}{{1, 55}, {2, 10}, {4, 10}, {8, 15}, {16, 3}, {32, 2.5}, {64, 2}, {128, 1.3}, {256, 0.7}, {512, 0.35}, {1024, 0.15}}

// assumed is what recorded traces lack.
type assumed struct {
	teams                int
	limited, preemptible float64 // shares of the jobs
}

var defaults = assumed{teams: 4, limited: 1, preemptible: 0.5}

// share returns a team's quota as a share of the pool: 40, 30, 20 and 10 % for four teams. The team
// submits that share of the jobs.
func (a assumed) share(team int) float64 {
	n := max(a.teams, 1)
	return float64(2*(n-team)) / float64(n*(n+1))
}

func teamName(team int) string { return fmt.Sprint("team-", team) }

// job is a job of a trace.
type job struct {
	name, team, user string
	gpus             int
	preemptible      bool
	arrives          time.Duration // after the start of the trace
	work, limit      time.Duration
	savesEvery       time.Duration
}

// choose returns an index below n. The shares add up to 1.
func choose(r *rand.Rand, n int, share func(i int) float64) (i int) {
	for left := r.Float64(); i < n-1 && left >= share(i); i++ {
		left -= share(i)
	}
	return i
}

// newJob draws a job for a pool of some GPUs. None takes more than a seventh of them.
func (a assumed) newJob(r *rand.Rand, number, poolGPUs int) job {
	j, share := a.ownedJob(r, number)
	j.gpus = sizes[choose(r, len(sizes), func(i int) float64 { return sizes[i].percent / 100 })].gpus
	for j.gpus > max(poolGPUs/7, 1) {
		j.gpus /= 2
	}
	median, sigma := 20*time.Minute, 1.7
	if j.gpus > gpusPerHost {
		median, sigma = 2*time.Hour, 1.2
	}
	j.work = min(max(time.Duration(float64(median)*math.Exp(sigma*r.NormFloat64())), 10*time.Second), longestJob)
	return a.withFlags(r, j, share*float64(poolGPUs))
}

// ownedJob draws the owner of a job. It also returns the share of its team. The name has no "-"
// before its number, or else a forecast would take all jobs of an owner for runs of one program.
func (a assumed) ownedJob(r *rand.Rand, number int) (_ job, share float64) {
	team := choose(r, a.teams, a.share)
	return job{name: fmt.Sprint("job", number), team: teamName(team), user: fmt.Sprint(teamName(team), "-", r.IntN(10))}, a.share(team)
}

// withFlags draws how a job is submitted. One that exceeds its team's quota has to be preemptible.
func (a assumed) withFlags(r *rand.Rand, j job, quota float64) job {
	if factor := 1.2 + 2.8*r.Float64(); r.Float64() < a.limited {
		j.limit = min(time.Duration(float64(j.work)*factor)+time.Hour, year).Truncate(time.Hour)
	}
	j.savesEvery = time.Duration(10+r.IntN(51)) * time.Minute
	j.preemptible = r.Float64() < a.preemptible || float64(j.gpus) > quota
	return j
}

// complete draws the owners and flags of recorded jobs.
func (a assumed) complete(trace []job, seed uint64, poolGPUs int) {
	r := rand.New(rand.NewPCG(seed, 0))
	for i, recorded := range trace {
		j, share := a.ownedJob(r, i)
		j.arrives, j.work, j.gpus = recorded.arrives, recorded.work, recorded.gpus
		trace[i] = a.withFlags(r, j, share*float64(poolGPUs))
	}
}

// busyHosts returns how many hosts would do the work of a trace in the time in which it arrives.
func busyHosts(trace []job) (hosts float64) {
	for _, j := range trace {
		hosts += float64(j.gpus) / gpusPerHost * j.work.Hours()
	}
	return hosts / max(trace[len(trace)-1].arrives.Hours(), 1)
}

// newTrace returns jobs that arrive at random, and ask for load times the GPU hours of the pool.
func (a assumed) newTrace(seed uint64, jobs, poolGPUs int, load float64) []job {
	r, trace, gpuTime := rand.New(rand.NewPCG(seed, 0)), make([]job, jobs), 0.0
	for i := range trace {
		trace[i] = a.newJob(r, i, poolGPUs)
		gpuTime += float64(trace[i].gpus) * float64(trace[i].work)
	}
	gap, at := gpuTime/float64(poolGPUs)/load/float64(jobs), time.Duration(0)
	for i := range trace {
		at += time.Duration(gap * r.ExpFloat64())
		trace[i].arrives = at
	}
	return trace
}
