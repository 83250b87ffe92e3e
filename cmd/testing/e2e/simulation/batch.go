package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	"muster/transport/tlsconf"
)

// newBatchPlan returns a run of batch jobs with several nodes, whose GPUs fail during their pulls.
// A server and two hosts fail meanwhile, briefly or for longer than a lease.
func newBatchPlan(seed uint64) plan {
	r, p := rand.New(rand.NewPCG(seed, faultStream)), plan{Seed: seed, Variant: batchPlan}
	for i, kind := range []string{"a server crashes", "an agent crashes", pick(r, "an agent is paused", "a host loses power")} {
		at, length := between(r, time.Second, time.Minute), pick(r, time.Second, time.Second, lease*3/2)
		p.Faults = append(p.Faults, fault{Number: i, Kind: kind, At: at, For: length, Pick: r.Uint64()})
	}
	return p
}

// forBatch returns a setup that suits workload.RunBatchJobs.
func (s setup) forBatch() setup {
	s.secured, s.hosts = true, nil
	s.raftTimeout = 1500 * time.Millisecond // heartbeats would be most of the cost
	for i := range 5 {
		s.hosts = append(s.hosts, workload.Host{Name: fmt.Sprint("h", i+1), Slots: 8, Devices: strings.Split("01234567", "")})
	}
	return s
}

func (c *cluster) executeBatch(p plan, users workload.Config) {
	c.addSecret()
	var faults sync.WaitGroup
	for _, f := range p.Faults {
		faults.Go(func() { c.strike(context.Background(), f) })
	}
	workload.RunBatchJobs(users, workload.Machines{
		ReportGPU: c.reportGPU,
		KillAgent: func(name string) func() { return c.gpuHost(name).kill() },
	})
	faults.Wait()
	if len(c.record.Violations()) == 0 {
		c.checkLeftovers()
		c.checkConverged()
	}
}

// addSecret prepares a rotation. The machines have no file of secrets to follow, so they restart.
// They cannot begin with both secrets, since a new cluster would take the second.
func (c *cluster) addSecret() {
	const settleTime = 3 * time.Second
	time.Sleep(settleTime) // each server stores the first secret
	c.nextSecret.Store(tlsconf.NewSecret())
	for _, s := range c.allServers() {
		restart := s.kill()
		restart()
	}
	c.checkLeader()
	for _, h := range c.hosts {
		c.reloadAgent(h.name)
	}
	time.Sleep(settleTime) // each agent joins
}
