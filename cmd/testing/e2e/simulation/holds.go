package simulation

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// newHoldPlan returns a run in which users hold, release and delay jobs. Servers fail meanwhile,
// one after the other.
func newHoldPlan(seed uint64) plan {
	r, p := rand.New(rand.NewPCG(seed, faultStream)), plan{Seed: seed, Variant: holdPlan}
	for i, kind := range []string{"a server crashes", pick(r, "leadership is transferred", "all servers lose power")} {
		at := time.Duration(i)*30*time.Second + between(r, time.Second, 20*time.Second)
		p.Faults = append(p.Faults, fault{Number: i, Kind: kind, At: at, For: time.Second, Pick: r.Uint64()})
	}
	return p
}

// forHolds returns a setup that suits workload.RunHolds.
func (s setup) forHolds() setup {
	s = s.forGreedy()
	s.hosts = s.hosts[:3]
	s.raftTimeout = 1500 * time.Millisecond // heartbeats would be most of the cost
	return s
}

func (c *cluster) executeHolds(p plan, users workload.Config) {
	var faults sync.WaitGroup
	for _, f := range p.Faults {
		faults.Go(func() { c.strike(context.Background(), f) })
	}
	workload.RunHolds(users)
	faults.Wait()
	if len(c.record.Violations()) == 0 {
		c.checkLeftovers()
		c.checkConverged()
	}
}
