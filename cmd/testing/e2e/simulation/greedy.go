package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// newGreedyPlan returns a run in which greedy users act in place of all others. A server crashes
// once, mostly the leader.
func newGreedyPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, faultStream))
	crash := fault{Kind: "a server crashes", At: between(r, time.Second, time.Minute), For: time.Second, Pick: r.Uint64()}
	return plan{Seed: seed, Variant: greedyPlan, Faults: []fault{crash}}
}

// forGreedy returns a setup with teams, and with the hosts that workload.RunGreedy needs.
func (s setup) forGreedy() setup {
	s.secured, s.hosts = true, nil
	for i := range 6 {
		name := fmt.Sprint("h", i+1)
		labels := map[string]string{workload.HostLabel: name}
		s.hosts = append(s.hosts, workload.Host{Name: name, Slots: 2, Devices: []string{"0", "1"}, Labels: labels})
	}
	return s
}

func (c *cluster) executeGreedy(p plan, users workload.Config) {
	striking, cancel := context.WithCancel(context.Background())
	for _, f := range p.Faults {
		go c.strike(striking, f)
	}
	workload.RunGreedy(users)
	cancel()
	c.checkLeftovers()
	c.checkConverged()
}
