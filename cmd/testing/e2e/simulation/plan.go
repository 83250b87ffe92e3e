package simulation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	"muster/fsm"
)

const (
	// faultTime is how long faults strike.
	faultTime = 90 * time.Second
	// lease is that of all members, and keep how long programs run without an agent.
	lease, keep = 10 * time.Second, 30 * time.Second
	// trailingLogs is so small that a server which was away needs a snapshot.
	trailingLogs = 16
)

// Each purpose draws from a stream of its own. Package workload uses the small numbers.
const (
	setupStream = 1<<32 + iota
	faultStream
	chanceStream
	execStream
	linkStream
)

// variant names the users of a plan. Some need a cluster to themselves.
type variant string

const (
	usualPlan  variant = "usual"
	greedyPlan variant = "greedy"
	gpuPlan    variant = "gpus"
	pullPlan   variant = "pulls"
	batchPlan  variant = "batch"
	holdPlan   variant = "holds"
	cutPlan    variant = "cuts"

	allocationPlan variant = "allocations"
)

// plan is one run. The seed also decides the setup, the workload and the order of goroutines.
type plan struct {
	Seed    uint64
	Variant variant
	// Rules is the version with which the cluster starts; 0 stands for the newest.
	Rules  uint32
	Faults []fault
}

func (p plan) String() string { return fmt.Sprintf("seed %d (%s)", p.Seed, p.Variant) }

// fault is one entry of a plan. Its effect does not depend on the others, so a plan can be shrunk.
type fault struct {
	// Number is its position in the whole plan.
	Number int
	Kind   string
	At     time.Duration
	// Aim is the situation that it waits for from then on, and Delay the time after that; may be
	// empty.
	Aim   workload.Situation
	Delay time.Duration
	For   time.Duration
	// Pick decides its target and its details.
	Pick uint64
	// IsOmitted is true for a fault that waits for At and Aim, and then does nothing. Until then,
	// the run is the same as with the fault.
	IsOmitted bool
}

func (f fault) String() string {
	text := fmt.Sprintf("#%d at %v: %s for %v", f.Number, f.At, f.Kind, f.For)
	if f.Aim != "" {
		text += fmt.Sprintf(", %v after %s", f.Delay, f.Aim)
	}
	return text
}

// newPlan enables a random subset of the kinds. With all of them at once, some would hide others: a
// cluster without a leader sends no orders.
func newPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, faultStream))
	var enabled []string
	for _, i := range r.Perm(len(kinds))[:2+r.IntN(7)] {
		enabled = append(enabled, kinds[i].name)
	}
	p := plan{Seed: seed, Variant: usualPlan, Rules: firstRulesOf(seed)}
	draw := func(kind string) fault {
		return fault{Kind: kind, At: between(r, time.Second, faultTime-5*time.Second), For: drawLength(r), Pick: r.Uint64()}
	}
	for range 6 + r.IntN(20) {
		f := draw(pick(r, enabled...))
		if r.IntN(3) == 0 {
			f.Aim, f.Delay = pick(r, aims...), pick(r, 0, 0, between(r, 0, 20*time.Millisecond), between(r, 0, time.Second))
		}
		p.Faults = append(p.Faults, f)
	}
	if p.Rules < fsm.MachineVersion {
		p.Faults = append(p.Faults, draw(upgrade.name))
	}
	slices.SortStableFunc(p.Faults, func(a, b fault) int { return cmp.Compare(a.At, b.At) })
	for i := range p.Faults {
		p.Faults[i].Number = i
	}
	return p
}

// drawLength returns a blip, a time within the lease, one around its end, or one well beyond it.
func drawLength(r *rand.Rand) time.Duration {
	return pick(r,
		between(r, 0, time.Second), between(r, time.Second, lease/2), between(r, lease*3/4, lease*5/4), between(r, lease*5/4, 4*lease))
}

// setup is how a cluster is built.
type setup struct {
	hosts                                  []workload.Host
	rules                                  uint32
	secured, restores                      bool
	keepFollowsJob                         bool // the agents were given no --keep
	raftTimeout, networkDelay, diskLatency time.Duration
	// orphanAfter is the setting "orphan"; 0 means that programs run on without a leader.
	orphanAfter   time.Duration
	snapshotBytes int64
}

func newSetup(p plan) setup {
	r := rand.New(rand.NewPCG(p.Seed, setupStream))
	s := setup{
		rules: cmp.Or(p.Rules, fsm.MachineVersion), secured: r.IntN(4) == 0, restores: r.IntN(4) == 0,
		raftTimeout:  pick(r, 200*time.Millisecond, 1500*time.Millisecond, 1500*time.Millisecond),
		networkDelay: pick(r, 0, 200*time.Microsecond, 2*time.Millisecond),
		diskLatency:  pick(r, 500*time.Microsecond, 2*time.Millisecond, 4*time.Millisecond),
		orphanAfter:  pick(r, 120*time.Second, 120*time.Second, 3*lease), snapshotBytes: pick[int64](r, 8<<10, 64<<10),
	}
	for i := range 4 + r.IntN(3) {
		h := workload.Host{Name: fmt.Sprint("h", i+1), Slots: pick[uint32](r, 2, 4), Labels: map[string]string{"rack": fmt.Sprint("r", i%2)}}
		for device := range int(h.Slots) * pick(r, 1, 1, 1, 0) {
			h.Devices = append(h.Devices, strconv.Itoa(device))
		}
		s.hosts = append(s.hosts, h)
	}
	return s
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// between returns whole milliseconds.
func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(r.Int64N(int64(most-least)))).Truncate(time.Millisecond)
}

// chance decides what a plan leaves open, such as the writes that a crash loses. Safe for
// concurrent use.
type chance struct {
	mu     sync.Mutex
	random *rand.Rand
}

func (c *chance) intN(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(n)
}

func (c *chance) upTo(most time.Duration) time.Duration { return time.Duration(c.intN(int(most))) }
