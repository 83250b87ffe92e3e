package cgroup

import (
	"fmt"

	"github.com/opencontainers/cgroups"
)

// A few runs within their own limits can use all processes that runs share. So each slot has a
// reserve beyond those, which joins the bound of all runs only while a run has the slot.

// maxReserve is enough for a script, or for a program with a thread for each processor.
const maxReserve = 256

// reserveOf returns the reserve of one slot. All reserves take at most a tenth of the most
// processes, since they come out of the quarter that is left for the agent and its keepers.
func reserveOf(most, slots uint32) uint32 { return min(most/10/max(slots, 1), maxReserve) }

// adjustBound sets the bound on the processes of all runs, of which some are about to start.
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

// boundFor returns the bound for a number of runs. They may have taken the reserve of one that has
// ended. Then they keep their room, and a start still gets a reserve. The caller holds t.mu.
func (t *Tree) boundFor(runs int, starts bool) uint32 {
	least := t.parent.Processes() + t.reserve
	if !starts {
		least = min(least, t.bound)
	}
	return min(max(t.all+uint32(runs)*t.reserve, least), t.all+t.slots*t.reserve)
}

func (t *Tree) setBound(bound uint32) error {
	t.bound = bound
	return cgroups.WriteFile(t.parent.Pids, "pids.max", fmt.Sprint(bound))
}
