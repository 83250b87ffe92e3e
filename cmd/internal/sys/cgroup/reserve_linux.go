package cgroup

import (
	"fmt"

	"github.com/opencontainers/cgroups"
)

// All runs share a bound on processes, and a few runs can exhaust it within their own limits. So
// that another run can still start, each occupied slot raises the bound by a reserve.
//
// For example, a machine allows 32,768 processes and has 8 slots. The runs share 24,576, and a
// reserve is 256. With three runs the bound is 25,344. It can be higher, see boundFor, but never
// exceeds 26,624.

// maxReserve is enough for a script, or for a program with a thread for each processor.
const maxReserve = 256

// reserveOf returns the reserve of one slot, on a machine that allows most processes. All reserves
// take at most a tenth of that, since they come out of the quarter left for the agent and keepers.
func reserveOf(most, slots uint32) uint32 { return min(most/10/max(slots, 1), maxReserve) }

// adjustBound sets the shared bound for the existing runs, plus starting new runs.
func (t *Tree) adjustBound(starting int) {
	if t.slots == 0 {
		return
	}
	runs := t.runs() + starting
	t.mu.Lock()
	defer t.mu.Unlock()
	if bound := t.boundFor(runs, starting > 0); bound != t.bound {
		_ = t.setBound(bound) // if the parent is gone, create makes and locks it again
	}
}

// boundFor returns the bound for a number of runs. The runs may have used up the reserve of an
// ended run, so the bound stays one reserve above their processes. That rule raises the present
// bound only if a run starts. The caller holds t.mu.
func (t *Tree) boundFor(runs int, starts bool) uint32 {
	least := t.parent.Processes() + t.reserve
	if !starts {
		least = min(least, t.bound)
	}
	usual := t.all + uint32(runs)*t.reserve
	most := t.all + t.slots*t.reserve
	return min(max(usual, least), most)
}

func (t *Tree) setBound(bound uint32) error {
	t.bound = bound
	return cgroups.WriteFile(t.parent.Pids, "pids.max", fmt.Sprint(bound))
}
