package simulation

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"muster/cmd/testing/e2e/inprocess"
	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
)

// The checks that only the simulation has.
const (
	bugReported workload.Check = "bug"       // no server logs that it has found a bug
	crashed     workload.Check = "crash"     // nothing panics, and no goroutine waits for ever with a mutex
	repeats     workload.Check = "repeats"   // two runs of a plan have the same timeline
	pulledOnce  workload.Check = "pull-once" // a host has one pull at a time for an owner and an image
)

// leftoverTime is how long processes and files may outlast the last world. A keeper without an
// agent waits for --keep, and then for the grace period.
const leftoverTime = keep + time.Minute

func (c *cluster) replicas() (all []inprocess.Replica) {
	for _, s := range c.allServers() {
		if n := s.node.Load(); n != nil {
			all = append(all, s.Replica(n))
		}
	}
	return all
}

// compareReplicas compares the states at equal indexes, also across restarts. It returns after a
// difference.
func (c *cluster) compareReplicas() {
	seen := map[uint64]inprocess.Replica{}
	for range time.Tick(500 * time.Millisecond) {
		for _, r := range c.replicas() {
			if other, found := seen[r.Index]; found && other.Digest != r.Digest {
				c.record.Failf(workload.Replicas, time.Now(), []string{r.Server, other.Server},
					"%s and %s have different states at index %d", r.Server, other.Server, r.Index)
				return
			}
			seen[r.Index] = r
		}
	}
}

// checkConverged demands that all servers run, and reach one state.
func (c *cluster) checkConverged() {
	var all []inprocess.Replica
	converged := eventually(leaderTime, func() bool {
		all = c.replicas()
		return len(all) == len(c.allServers()) && inprocess.Converged(all)
	})
	if !converged {
		var states []string
		for _, r := range all {
			states = append(states, fmt.Sprintf("%s has %x at index %d", r.Server, r.Digest[:4], r.Index))
		}
		c.record.Failf(workload.Replicas, time.Now(), nil, "the %d servers reach no common state: %q", len(c.allServers()), states)
	}
}

// checkLeader makes a read, which only a leader with a majority answers.
func (c *cluster) checkLeader() {
	ctx, cancel := context.WithTimeout(context.Background(), leaderTime)
	defer cancel()
	if _, err := c.admin.Hosts(ctx, &musterv1.HostsRequest{}); err != nil {
		c.record.Failf(workload.Progress, time.Now(), nil, "no leader answers %v after the last fault: %v", leaderTime, err)
	}
}

// checkLeftovers is called when all worlds have ended.
func (c *cluster) checkLeftovers() {
	if eventually(leftoverTime, func() bool {
		return !slices.ContainsFunc(c.allHosts(), func(h *host) bool { return h.leftovers() != nil })
	}) {
		return
	}
	for _, h := range c.allHosts() {
		if left := h.leftovers(); left != nil {
			c.record.Failf(workload.Leftovers, time.Now(), []string{h.name}, "%v after the last world, %s still has %q", leftoverTime, h.name, left)
		}
	}
}

// leftovers names the processes, files and ports of ranks. Only an agent can remove the files.
func (h *host) leftovers() (left []string) {
	for _, k := range h.running() {
		left = append(left, "the keeper of "+k.spec.Claim)
	}
	if h.down.isHeld() {
		return left
	}
	for p := range h.parked.Range {
		left = append(left, "the parked process of "+p.(*parkedProcess).beside.spec.Claim)
	}
	for c := range h.containers.Range {
		left = append(left, "the container of "+c.(*imageContainer).record.World.World)
	}
	for _, order := range h.files.list(path.Join(stateDir, "ranks")) {
		left = append(left, "the directory of order "+order)
	}
	for _, name := range h.files.list(path.Join(stateDir, "uploads")) {
		if name != "archives" { // the programs have no logs that would keep a copy
			left = append(left, "the copy "+name)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return append(left, slices.Sorted(maps.Keys(h.ports))...)
}
