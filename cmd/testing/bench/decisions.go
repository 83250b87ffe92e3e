package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// decisionTimes are how long the scheduler takes to read changes and to plan.
type decisionTimes struct {
	plans   []time.Duration
	changes []time.Duration // all plans that follow a change, until one decides nothing
}

// variedSpec returns the spec of a job, with other demands and priorities.
func variedSpec(r *rand.Rand, j job) *musterv1.WorldSpec {
	spec := j.spec()
	spec.Priority = -int32(r.IntN(3))
	spec.Resources.MilliCpus, spec.Resources.MemoryBytes = uint32(r.IntN(3))*8000, uint64(r.IntN(4))<<35
	if r.IntN(2) == 0 {
		spec.ProcsPerHost = 0
	}
	switch r.IntN(8) {
	case 0, 1:
		spec.On = []*musterv1.Label{{Key: "model", Value: fmt.Sprint(r.IntN(2))}}
	case 2:
		spec.Same = "zone"
	case 3:
		spec.TimeLimitNs = 0
	}
	return spec
}

// measureDecisions fills a pool until as many worlds wait as it has hosts. Then, every ten seconds,
// a running world completes, and new ones fill the queue up again.
func measureDecisions(ctx context.Context, seed uint64, hosts, changes int) (took decisionTimes, _ error) {
	settings := fsm.DefaultSettings()
	settings.Topology = "zone,rack"
	p, r := fsmtest.NewPool(settings), rand.New(rand.NewPCG(seed, 1))
	var started []string
	p.Manual, p.Interval, p.StopTakes, p.OnStart = true, time.Hour, stopTakes, func(world string) { started = append(started, world) }
	p.StopsApart = true // else a change would grow with the number of preemptions in a plan
	addHosts(p, hosts)
	defaults.setTeams(p, hosts)
	created := 0
	create := func() {
		j := defaults.newJob(r, created, min(hosts, 1000)*gpusPerHost)
		j.limit += longestJob // no world ends by itself
		created++
		p.Create(j.team, j.user, variedSpec(r, j))
	}
	for lacking := 2 * hosts; lacking > 0 && ctx.Err() == nil; lacking = hosts - len(p.Result.Queue) {
		for range lacking {
			create()
		}
		p.Settle()
	}
	p.Manual = false
	p.Run(time.Duration(settings.MinRunNs))
	create() // the first worlds become preemptible all at once, which is not timed
	var sum time.Duration
	p.OnPlan = func(result *scheduler.Result, d time.Duration) {
		if took.plans, sum = append(took.plans, d), sum+d; len(result.Commands) == 0 {
			took.changes, sum = append(took.changes, sum), 0
		}
	}
	for len(took.changes) < changes && ctx.Err() == nil {
		p.Run(10 * time.Second)
		world := started[r.IntN(len(started))]
		if len(p.Result.Queue) < hosts {
			create()
		} else if p.Runs(world) {
			p.Exit(world, 0)
		}
	}
	return took, ctx.Err()
}
