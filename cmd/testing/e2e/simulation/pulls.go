package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// newPullPlan returns a run whose pulls take too long for the usual plans. A server and some agents
// fail in the middle of them.
func newPullPlan(seed uint64) plan {
	r, p := rand.New(rand.NewPCG(seed, faultStream)), plan{Seed: seed, Variant: pullPlan}
	for i, kind := range []string{"a server crashes", "an agent crashes", pick(r, "an agent is stopped", "a host loses power")} {
		at := between(r, 5*time.Second, workload.PullFaultTime-lease)
		p.Faults = append(p.Faults, fault{Number: i, Kind: kind, At: at, For: time.Second, Pick: r.Uint64()})
	}
	return p
}

// forPulls returns a setup with the hosts that workload.RunPulls needs.
func (s setup) forPulls() setup {
	s.hosts = nil
	s.raftTimeout = 1500 * time.Millisecond // heartbeats are most of the cost of a long run
	for i := range 3 {
		s.hosts = append(s.hosts, workload.Host{Name: fmt.Sprint("h", i+1), Slots: 8})
	}
	return s
}

func (c *cluster) executePulls(p plan, users workload.Config) {
	for _, f := range p.Faults {
		go c.strike(context.Background(), f)
	}
	workload.RunPulls(users)
	if len(c.record.Violations()) == 0 {
		c.checkLeftovers()
		c.checkConverged()
	}
}
