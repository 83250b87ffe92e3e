package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

const (
	gpusPerHost = 8
	// longestJob bounds the work of a job. Longer trainings are chains of jobs.
	longestJob = 24 * time.Hour
)

// sizes has the share of the jobs of each size, in percent.
var sizes = []struct {
	gpus    int
	percent float64
}{{1, 55}, {2, 10}, {4, 10}, {8, 15}, {16, 3}, {32, 2.5}, {64, 2}, {128, 1.3}, {256, 0.7}, {512, 0.35}, {1024, 0.15}}

// teams has each team's amount, as a share of the pool. It submits that share of the jobs.
var teams = []struct {
	name  string
	share float64
}{{"language", 0.4}, {"vision", 0.3}, {"audio", 0.2}, {"robots", 0.1}}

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
func newJob(r *rand.Rand, number, poolGPUs int) job {
	team := teams[choose(r, len(teams), func(i int) float64 { return teams[i].share })]
	j := job{name: fmt.Sprint("job-", number), team: team.name, user: fmt.Sprint(team.name, "-", r.IntN(10))}
	j.gpus = sizes[choose(r, len(sizes), func(i int) float64 { return sizes[i].percent / 100 })].gpus
	for j.gpus > max(poolGPUs/7, 1) {
		j.gpus /= 2
	}
	median, sigma := 20*time.Minute, 1.7
	if j.gpus > gpusPerHost {
		median, sigma = 2*time.Hour, 1.2
	}
	j.work = min(max(time.Duration(float64(median)*math.Exp(sigma*r.NormFloat64())), 10*time.Second), longestJob)
	j.limit = (time.Duration(float64(j.work)*(1.2+2.8*r.Float64())) + time.Hour).Truncate(time.Hour)
	j.savesEvery = time.Duration(10+r.IntN(51)) * time.Minute
	j.preemptible = r.IntN(2) == 0 || float64(j.gpus) > team.share*float64(poolGPUs)
	return j
}

// newTrace returns jobs that arrive at random, and ask for load times the GPU hours of the pool.
func newTrace(seed uint64, jobs, poolGPUs int, load float64) []job {
	r, trace, gpuTime := rand.New(rand.NewPCG(seed, 0)), make([]job, jobs), 0.0
	for i := range trace {
		trace[i] = newJob(r, i, poolGPUs)
		gpuTime += float64(trace[i].gpus) * float64(trace[i].work)
	}
	gap, at := gpuTime/float64(poolGPUs)/load/float64(jobs), time.Duration(0)
	for i := range trace {
		at += time.Duration(gap * r.ExpFloat64())
		trace[i].arrives = at
	}
	return trace
}
